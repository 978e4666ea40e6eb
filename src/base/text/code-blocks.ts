import { type Advice, RichText, type TextPart } from '../../errors.ts';
import { toOneLine } from './one-line.ts';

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

/** Applies `toOneLine` to each part of a text. */
export function toOneLineParts(advice: Advice): Advice {
  if (typeof advice === 'string') return toOneLine(advice);
  return new RichText(advice.parts.map((part) => ({ ...part, text: toOneLine(part.text) })));
}
