// Finds the `seal` stanzas in HCL. This is not a complete parser: it only recognizes settings whose value is a
// string, and leaves all other text as it is, for the server to judge.

export type SealSettings = Readonly<Record<string, string | undefined>>;

export interface SealStanza {
  readonly type: string;
  readonly settings: SealSettings;
  /** The text between the braces. */
  readonly body: string;
}

const STRING = String.raw`"(?:[^"\\\n]|\\.)*"`;
const HEREDOC = String.raw`<<-?(?<marker>\w+)\r?\n[^]*?\n\s*\k<marker>\b`;
/** Strings are matched too, because they can contain what looks like a comment, as every URL does. */
const TEXT_OR_COMMENT = new RegExp(String.raw`(${STRING}|${HEREDOC})|(?:#|//).*|/\*[^]*?\*/`, 'g');
const SEAL = new RegExp(String.raw`^[ \t]*"?seal"?\s+"?([\w-]+)"?\s*\{((?:${STRING}|[^"}])*)\}`, 'gm');
const SETTING = new RegExp(String.raw`"?(\w+)"?\s*=\s*(${STRING}),?`, 'g');

/** Returns the `seal` stanzas, and the remaining text without its comments. */
export function splitSeals(hcl: string): { readonly seals: readonly SealStanza[]; readonly rest: string } {
  const text = hcl.replace(TEXT_OR_COMMENT, '$1');
  const seals = [...text.matchAll(SEAL)].map(([, type = '', body = '']) => {
    const entries = [...body.matchAll(SETTING)].map(([, name = '', value = '']) => [
      name,
      value.slice(1, -1),
    ]);
    return { type, settings: Object.fromEntries(entries), body };
  });
  return { seals, rest: text.replace(SEAL, '') };
}

/** Returns the stanza with these settings instead of its own. Unchanged settings keep their text. */
export function formatSeal({ type, body, settings: original }: SealStanza, settings: SealSettings): string {
  const isUnchanged = (name: string) => settings[name] === original[name];
  const keptText = body.replace(SETTING, (text, name: string) => (isUnchanged(name) ? text : ''));
  const newLines = Object.entries(settings)
    .filter(([name, value]) => value !== undefined && !isUnchanged(name))
    .map(([name, value]) => `  ${name} = ${JSON.stringify(value)}\n`);
  return `seal ${JSON.stringify(type)} {${keptText}\n${newLines.join('')}}\n`;
}
