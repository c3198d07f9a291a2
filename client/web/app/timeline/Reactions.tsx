// The emoji reactions to a message in the timeline, and the dialog that lists their authors.
import { useEffect } from 'react';
import { Avatar } from '../avatar/Avatar';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import { formatList, formatNumber } from '../i18n/format';
import { ownReaction, toggleReaction, useMessage } from '../messages/actions';
import { Author } from '../messages/Author';
import { isFewEmoji } from '../messages/text';
import { useMe } from '../state/session';
import { Button, Row } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';

const KINDS_MAX = 4; // different emoji below a bubble

/** A reaction can hold any text, but only emoji are shown. */
const safeEmoji = (emoji: string) => (isFewEmoji(emoji) ? emoji : '\ufffd');

function ReactionsDialog({ initial, onClose }: { initial: Message; onClose: () => void }) {
  const me = useMe();
  const current = useMessage(initial.id);
  const message = current ?? initial;
  const empty = current === null || !message.reactions.length;
  useEffect(() => {
    if (empty) onClose();
  }, [empty, onClose]);
  return (
    <Dialog title={t('timeline.reactions')} onClose={onClose}>
      <div className="timeline-people">
        {message.reactions.map(({ account, emoji }) => (
          <Row
            key={account}
            leading={<Avatar id={account} size={36} />}
            title={<Author id={account} />}
            trailing={
              <>
                {account === me && (
                  <Button variant="text" onClick={() => toggleReaction(message, emoji)}>
                    {t('timeline.removeReaction')}
                  </Button>
                )}
                <span className="timeline-emoji">{safeEmoji(emoji)}</span>
              </>
            }
          />
        ))}
      </div>
    </Dialog>
  );
}

/** The most frequent reactions to a message. It opens the list of who reacted. */
export function Reactions({ message }: { message: Message }) {
  const counts = new Map<string, number>();
  for (const emoji of message.reactions.map((reaction) => safeEmoji(reaction.emoji)))
    counts.set(emoji, (counts.get(emoji) ?? 0) + 1);
  const top = [...counts].sort((a, b) => b[1] - a[1]).slice(0, KINDS_MAX);
  const list = formatList(top.map(([emoji, count]) => `${emoji} ${formatNumber(count)}`));
  return (
    <button
      type="button"
      className="timeline-reactions"
      data-own={!!ownReaction(message)}
      aria-label={t('timeline.reactionsLabel', { list })}
      onClick={() => showDialog((close) => <ReactionsDialog initial={message} onClose={close} />)}
    >
      {top.map(([emoji]) => (
        <span key={emoji} className="timeline-emoji">
          {emoji}
        </span>
      ))}
      {message.reactions.length > 1 && <span>{formatNumber(message.reactions.length)}</span>}
    </button>
  );
}
