// The gallery of attachments in the details of a conversation.
import { useEffect, useState } from 'react';
import type { Id, Page } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { isVisual, kindOf } from '../files/describe';
import { t } from '../i18n';
import { describeError } from '../i18n/format';
import { Button, ErrorText, Spinner } from '../ui/controls';
import { Card } from './Attachments';
import { onRemoval } from './store';
import { Tile } from './Tile';
import { openViewer } from './Viewer';

/** In messages. The number doubles with each "Show more", up to QUIPU_PAGE_MAX. */
const FIRST_LIMIT = 9;
const LIMIT_MAX = 1000;

/** The photos, videos and files of a conversation, newest first. */
export function SharedMedia({ conversation }: { conversation: Id }) {
  const [limit, setLimit] = useState(FIRST_LIMIT);
  const [page, setPage] = useState<Page>();
  const [error, setError] = useState('');

  function read() {
    engine.getMessages({ conversation, attachmentsOnly: true, limit }).then(
      (result) => (setPage(result), setError('')),
      (cause) => setError(describeError(cause)),
    );
  }
  useEffect(() => {
    read();
    const subscriptions = [
      onRemoval(read),
      onEvent('messages', ({ added }) => {
        if (added.some((m) => m.conversation === conversation && m.attachments.length)) read();
      }),
    ];
    return () => subscriptions.forEach((unsubscribe) => unsubscribe());
  }, [conversation, limit]);

  const items = (page?.items ?? [])
    .toReversed()
    .flatMap((message) => message.attachments.map((file) => ({ message, file })))
    .filter(({ file }) => kindOf(file) !== 'voice');
  const visual = items.filter(({ file }) => isVisual(file));
  return (
    <div className="media-shared">
      {error ? (
        <>
          <ErrorText error={error} />
          <Button variant="text" onClick={read}>
            {t('common.retry')}
          </Button>
        </>
      ) : !page ? (
        <Spinner />
      ) : (
        !items.length && !page.older && <p className="muted">{t('media.nothingShared')}</p>
      )}
      {visual.length > 0 && (
        <div className="media-shared-grid">
          {visual.map(({ message, file }) => (
            <Tile key={file.id} file={file} small onOpen={() => openViewer(message, file)} />
          ))}
        </div>
      )}
      {items.map(({ file }) => !isVisual(file) && <Card key={file.id} file={file} />)}
      {page?.older && limit < LIMIT_MAX && (
        <Button variant="text" onClick={() => setLimit(Math.min(2 * limit, LIMIT_MAX))}>
          {t('media.showMore')}
        </Button>
      )}
    </div>
  );
}
