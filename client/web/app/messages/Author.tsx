import { useNameOrYou } from '../state/peers';

/** The name of a message's author, or "You". */
export function Author({ id }: { id: string }) {
  return <bdi>{useNameOrYou(id) || '\u00a0'}</bdi>;
}
