// The avatar of an account or a group, and the colour that identifies it.
import { NotebookPen, User, Users } from 'lucide-react';
import type { CSSProperties } from 'react';
import type { Id } from '../engine/api';
import { pictureUrl } from '../files/images';
import { usePeer } from '../state/peers';
import { useMe } from '../state/session';

/** Returns a style that sets --hue to a stable value for an account or a group. */
export const hueOf = (id: Id) =>
  ({ '--hue': (parseInt(id.slice(-4), 16) % 12) * 30 + 10 }) as CSSProperties;

export function Avatar({ id, size = 48 }: { id: Id; size?: number }) {
  const peer = usePeer(id);
  const initial = /[\p{L}\p{N}]/u.exec(peer?.contactName || peer?.profileName || '')?.[0];
  const Icon = peer?.isGroup ? Users : User;
  return (
    <span
      className="avatar"
      aria-hidden
      style={{ ...hueOf(id), width: size, height: size, fontSize: size * 0.42 }}
    >
      {initial && !peer?.isGroup ? initial.toUpperCase() : peer && <Icon size={size * 0.46} />}
      {peer?.picture && <img className="cover" src={pictureUrl(peer.picture)} alt="" />}
    </span>
  );
}

/** The avatar of a conversation, which for this account is the note to self. */
export function ChatAvatar({ id, size = 48 }: { id: Id; size?: number }) {
  if (id !== useMe()) return <Avatar id={id} size={size} />;
  return (
    <span className="avatar" aria-hidden style={{ ...hueOf(id), width: size, height: size }}>
      <NotebookPen size={size * 0.46} />
    </span>
  );
}
