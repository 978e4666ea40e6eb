import type { TextPart } from '../../errors.ts';

/** Whether an operator copies this part. A terminal and the status page show it on its own line. */
export function isCode({ type }: TextPart): boolean {
  return type === 'command' || type === 'policy';
}

/** Drops the punctuation after code, which would otherwise begin the next line. */
export function toBlockLayout(parts: readonly TextPart[]): readonly TextPart[] {
  return parts.map((part, index) => {
    const followsCode = part.type === 'text' && index > 0 && isCode(parts[index - 1]!);
    return followsCode ? { ...part, text: part.text.replace(/^[.,:;]/, '') } : part;
  });
}
