// A view-once message in the timeline, and the dialog that shows its content. That exists only in
// the dialog's memory, and never in the cache of media/store.ts, from which files can be saved.
import { Flame } from 'lucide-react';
import { useEffect, useState } from 'react';
import type { Message } from '../engine/api';
import { engine } from '../engine/client';
import { measure } from '../files/images';
import { t } from '../i18n';
import { describeError, formatList } from '../i18n/format';
import { stopAudio } from '../media/AudioPlayer';
import { PIXELS_MAX } from '../media/store';
import { useMessage } from '../messages/actions';
import { describeViewOnce } from '../messages/preview';
import { useNames } from '../state/peers';
import { ErrorText, Spinner } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { isolate } from '../ui/text';
import { Heading } from './parts';

interface ViewerProps {
  message: Message;
  url: Promise<string>;
  onClose: () => void;
}

function Viewer({ message, url, onClose }: ViewerProps) {
  const [{ src, error }, setContent] = useState({ src: '', error: '' });
  const current = useMessage(message.id);
  const deleted = !!current?.deletedBy;
  useEffect(() => {
    url.then(
      (src) => setContent({ src, error: '' }),
      (cause) => setContent({ src: '', error: describeError(cause) }),
    );
  }, [url]);
  useEffect(() => {
    if (deleted) onClose();
  }, [deleted, onClose]);
  const { media } = message.viewOnce!;
  const title = describeViewOnce(message.viewOnce!);
  const shared = { src, onError: () => setContent({ src: '', error: t('kinds.once.unplayable') }) };
  const player = {
    ...shared,
    'aria-label': title,
    autoPlay: true,
    controls: true,
    controlsList: 'nodownload noremoteplayback',
  };
  return (
    <Dialog title={title} className="kinds-viewer" onClose={onClose}>
      <div className="kinds-stage" onContextMenu={(event) => event.preventDefault()}>
        {!src && !error && <Spinner size={28} />}
        {src && media === 'photo' && <img {...shared} alt={title} draggable={false} />}
        {src && media === 'video' && <video {...player} playsInline disablePictureInPicture />}
        {src && media === 'audio' && <audio {...player} />}
        <ErrorText error={error} />
      </div>
      {src && <p className="muted">{t('kinds.once.lastChance')}</p>}
    </Dialog>
  );
}

async function open(message: Message) {
  const closed = new AbortController();
  let created = '';
  async function read() {
    const blob = await engine.openOnce({ message: message.id }, closed.signal);
    closed.signal.throwIfAborted();
    created = URL.createObjectURL(blob);
    if (message.viewOnce!.media === 'photo')
      await measure(created, PIXELS_MAX).catch(() =>
        Promise.reject(new Error(t('kinds.once.unplayable'))),
      );
    return created;
  }
  const url = read();
  stopAudio();
  await showDialog((onClose) => <Viewer {...{ message, url, onClose }} />);
  closed.abort();
  URL.revokeObjectURL(created);
}

export function ViewOnceEntry({ message }: { message: Message }) {
  const { state, openedBy } = message.viewOnce!;
  const names = useNames(openedBy.filter((id) => id !== message.conversation));
  const openable = state === 'unopened' && message.delivery === 'incoming';
  const detail = openable
    ? t('kinds.once.open')
    : names.length
      ? t('kinds.once.openedBy', { names: formatList(names.map(isolate)) })
      : t(`kinds.once.state.${state}`);
  const heading = (
    <Heading icon={Flame} title={describeViewOnce(message.viewOnce!)} detail={detail} />
  );
  return openable ? (
    <button type="button" className="kinds-entry" onClick={() => open(message)}>
      {heading}
    </button>
  ) : (
    <div className="kinds-entry" data-spent>
      {heading}
    </div>
  );
}
