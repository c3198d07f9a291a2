// Shows a screen for each state in which the chats cannot be shown.
import './account.css';
import { AppWindow, DatabaseZap, MonitorX, TriangleAlert, type LucideIcon } from 'lucide-react';
import { Component, type ReactNode } from 'react';
import { takeOver, useRuntime } from '../engine/client';
import { t } from '../i18n';
import { describeError, describeProblem } from '../i18n/format';
import { reload } from '../pwa/update';
import { useSession } from '../state/session';
import { Button } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { showError } from '../ui/toast';
import { useDemo } from './demo';
import { useSetupOpen } from './flow';
import { Frame, Logo, Step } from './Frame';
import { deleteLocalData } from './logout';
import { Setup } from './Setup';
import { Unlock } from './Unlock';

/** The logo fades in after a delay, so that a fast start shows no intermediate screen. */
const Splash = () => (
  <main className="account-splash" aria-busy>
    <Logo size={72} />
    <h1>Quipu</h1>
    <span className="account-progress" role="progressbar" aria-label={t('common.loading')} />
  </main>
);

function Obstacle(props: { icon: LucideIcon; name: string; detail?: string; children: ReactNode }) {
  return (
    <Frame>
      <Step
        icon={props.icon}
        title={t(`account.${props.name}.title`)}
        text={t(`account.${props.name}.text`)}
      >
        {props.detail && (
          <p className="account-note" dir="auto">
            {props.detail}
          </p>
        )}
        {props.children}
      </Step>
    </Frame>
  );
}

const ReloadButton = () => (
  <Button variant="primary" onClick={reload}>
    {t('account.reload')}
  </Button>
);

async function confirmDeletion() {
  const confirmed = await confirm({
    title: t('account.delete.title'),
    text: t('account.delete.text'),
    action: t('account.delete.action'),
    danger: true,
  });
  if (confirmed) await deleteLocalData().catch(showError);
}

function Phase({ children }: { children: ReactNode }) {
  const { phase, problem } = useRuntime();
  const started = useSession((s) => !!s.status);
  const signedIn = useSession((s) => !!s.status?.account);
  const setupOpen = useSetupOpen();
  const demoSigningIn = useDemo((s) => s.signingIn);
  switch (phase) {
    case 'other-tab':
      return (
        <Obstacle icon={AppWindow} name="otherTab">
          <Button variant="primary" onClick={takeOver}>
            {t('account.otherTab.action')}
          </Button>
        </Obstacle>
      );
    case 'locked':
      return <Unlock />;
    case 'unsupported':
      return (
        <Obstacle icon={MonitorX} name={isSecureContext ? 'unsupported' : 'insecure'}>
          <ReloadButton />
        </Obstacle>
      );
    case 'evicted':
      return (
        <Obstacle icon={DatabaseZap} name="evicted">
          <Button variant="primary" onClick={() => deleteLocalData().catch(showError)}>
            {t('account.evicted.action')}
          </Button>
        </Obstacle>
      );
    case 'failed':
      return (
        <Obstacle
          icon={TriangleAlert}
          name="failed"
          detail={problem ? describeProblem(problem) : ''}
        >
          <ReloadButton />
          <Button variant="text" data-danger onClick={confirmDeletion}>
            {t('account.delete.action')}
          </Button>
        </Obstacle>
      );
  }
  if (!started || demoSigningIn) return <Splash />;
  if (setupOpen || !signedIn) return <Setup />;
  return children;
}

/** Shows its children once the engine is ready and has an account. Is also an error boundary. */
export class Gate extends Component<{ children: ReactNode }, { error?: string }> {
  state: { error?: string } = {};

  static getDerivedStateFromError = (error: unknown) => ({ error: describeError(error) });

  render() {
    if (this.state.error === undefined) return <Phase>{this.props.children}</Phase>;
    const reloadWithoutView = () => {
      // Restoring the same view could fail in the same way.
      history.replaceState(null, '');
      reload();
    };
    return (
      <Obstacle icon={TriangleAlert} name="crashed" detail={this.state.error}>
        <Button variant="primary" onClick={reloadWithoutView}>
          {t('account.reload')}
        </Button>
      </Obstacle>
    );
  }
}
