// The attachments of a conversation, by kind and newest first.
import { FileText, Images, Mic, TriangleAlert } from 'lucide-react';
import { useState } from 'react';
import type { Attachment, Id } from '../engine/api';
import { isVisual, kindOf } from '../files/describe';
import { t } from '../i18n';
import { formatMonth } from '../i18n/format';
import { useMatches } from '../messages/useMatches';
import { Button, EmptyState, Section, Spinner } from '../ui/controls';
import { Card } from './Attachments';
import { openViewer, type Item } from './store';
import { Tile } from './Tile';

const TABS = { media: Images, files: FileText, voice: Mic };
type Tab = keyof typeof TABS;

const tabOf = (file: Attachment): Tab =>
  isVisual(file) ? 'media' : kindOf(file) === 'voice' ? 'voice' : 'files';

function List({ conversation, tab }: { conversation: Id; tab: Tab }) {
  const belongs = (file: Attachment) => tabOf(file) === tab;
  const { items, hasMore, error, more } = useMatches(
    { conversation, attachmentsOnly: true },
    (message) => message.attachments.some(belongs),
  );
  if (error)
    return (
      <EmptyState icon={TriangleAlert} title={error}>
        <Button onClick={more}>{t('common.retry')}</Button>
      </EmptyState>
    );
  if (!items)
    return (
      <div className="empty-state">
        <Spinner />
      </div>
    );
  if (!items.length) return <EmptyState icon={TABS[tab]} title={t(`media.none.${tab}`)} />;
  const months: Record<string, Item[]> = {};
  for (const message of items)
    for (const file of message.attachments.filter(belongs))
      (months[formatMonth(message.timeMs)] ??= []).push({ message, file });
  return (
    <>
      {Object.entries(months).map(([month, list]) => (
        <Section key={month} title={month}>
          <div className="media-shared" data-grid={tab === 'media'}>
            {list.map(({ message, file }) =>
              tab === 'media' ? (
                <Tile key={file.id} file={file} small onOpen={() => openViewer(message, file)} />
              ) : (
                <Card key={file.id} file={file} message={message} />
              ),
            )}
          </div>
        </Section>
      ))}
      {hasMore && (
        <Button variant="text" onClick={more}>
          {t('media.showMore')}
        </Button>
      )}
    </>
  );
}

export function SharedMedia({ conversation }: { conversation: Id }) {
  const [tab, setTab] = useState<Tab>('media');
  return (
    <>
      <div className="chats-filters" role="group" aria-label={t('details.media')}>
        {(Object.keys(TABS) as Tab[]).map((name) => (
          <button
            key={name}
            type="button"
            className="chats-chip"
            aria-pressed={name === tab}
            onClick={() => setTab(name)}
          >
            {t(`media.tab.${name}`)}
          </button>
        ))}
      </div>
      <List key={tab} conversation={conversation} tab={tab} />
    </>
  );
}
