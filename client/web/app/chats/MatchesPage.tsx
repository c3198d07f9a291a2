// A page of the first pane that lists messages of all chats.
import { TriangleAlert } from 'lucide-react';
import type { ComponentType, ReactNode } from 'react';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import type { useMatches } from '../messages/useMatches';
import { closePage } from '../state/navigation';
import { EmptyState, Page, Spinner } from '../ui/controls';
import { RovingList } from './RovingList';

interface Props {
  title: string;
  matches: ReturnType<typeof useMatches>;
  empty: ReactNode;
  row: ComponentType<{ message: Message; tabIndex: number }>;
}

export function MatchesPage({ title, matches, empty, row: Row }: Props) {
  const { items, hasMore, error, more } = matches;
  return (
    <Page title={title} onBack={() => closePage('sidebar')}>
      {error ? (
        <EmptyState icon={TriangleAlert} title={t('timeline.loadFailed')} text={error} />
      ) : !items ? (
        <div className="chats-center">
          <Spinner />
        </div>
      ) : items.length ? (
        <RovingList
          label={title}
          items={items}
          keyOf={(message) => message.id}
          onEnd={hasMore ? more : undefined}
        >
          {(message, tabIndex) => <Row message={message} tabIndex={tabIndex} />}
        </RovingList>
      ) : (
        empty
      )}
    </Page>
  );
}
