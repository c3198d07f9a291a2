// The root component of the web app, and its three panes: chat list, conversation and details.
import { useTranslation } from 'react-i18next';
import { Banners } from './account/Banners';
import { Gate } from './account/Gate';
import { CallLayer } from './calls/CallLayer';
import { endCall, useCall } from './calls/state';
import { useShell } from './chats/shell';
import { Sidebar } from './chats/Sidebar';
import { Welcome } from './chats/Welcome';
import { useSharing } from './composer/sharing';
import { Details } from './details/Details';
import { locale, t } from './i18n';
import { useTimeZone } from './i18n/format';
import { PlayerBar } from './media/AudioPlayer';
import { Settings } from './settings/Settings';
import { useView } from './state/navigation';
import { ConversationView } from './timeline/ConversationView';
import { Boundary } from './ui/Boundary';
import { Dialogs } from './ui/dialog';
import { Toasts } from './ui/toast';

function Panes() {
  const { sidebar, conversation, details } = useView();
  useShell();
  useSharing();
  return (
    <div className="app">
      <Banners />
      <PlayerBar />
      <div className="panes" data-conversation={!!conversation}>
        <nav className="pane pane-sidebar" aria-label={t('common.chats')}>
          {sidebar.startsWith('settings') ? (
            <Settings page={sidebar} />
          ) : (
            <Sidebar page={sidebar} />
          )}
        </nav>
        <main className="pane pane-main">
          {conversation ? <ConversationView key={conversation} id={conversation} /> : <Welcome />}
        </main>
        {conversation && details && (
          <aside className="pane pane-details" aria-label={t('common.details')}>
            <Details key={conversation} id={conversation} page={details} />
          </aside>
        )}
      </div>
    </div>
  );
}

export function App() {
  useTranslation(); // Renders again when `locale` changes.
  const timeZone = useTimeZone();
  return (
    <>
      <Gate>
        <Panes key={locale + timeZone} />
      </Gate>
      {/* The microphone is never on without the controls of its call. */}
      <Boundary input={useCall((s) => !!s.call)} onError={() => endCall()}>
        <CallLayer />
      </Boundary>
      <Dialogs />
      <Toasts />
    </>
  );
}
