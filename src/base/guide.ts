import { type Advice, RichText } from '../errors.ts';
import { linkTo } from './version.ts';

/** Links a fix to a page of the documentation, given by its path in the repository. */
export function guideLink(path: string): Advice {
  return new RichText([{ type: 'guide', text: linkTo(path) }]);
}
