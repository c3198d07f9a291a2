// The settings page for the automatic backup and for export files.
import {
  CloudAlert,
  CloudCheck,
  CloudOff,
  CloudUpload,
  FileDown,
  FileUp,
  KeyRound,
  RotateCcwKey,
} from 'lucide-react';
import { useEffect, useState } from 'react';
import {
  describeRestore,
  RecoveryKey,
  useBackup,
  useNewRecoveryKey,
  Warning,
} from '../account/backup';
import { isPrimary } from '../account/devices';
import type { Backup } from '../engine/api';
import { engine } from '../engine/client';
import { toBase64 } from '../files/images';
import { chooseFiles } from '../files/picture';
import { t } from '../i18n';
import { describeProblem, formatDay, formatNumber, formatSize, formatTime } from '../i18n/format';
import { loadServerInfo, useServerInfo } from '../state/server';
import { Button, ErrorText, Field, Form, Row, Section, useAction } from '../ui/controls';
import { confirm, Dialog, showDialog } from '../ui/dialog';
import { saveFile } from '../ui/save';
import { showError, showToast } from '../ui/toast';
import { Hint, Intro, useLoadedWithDevices } from './parts';

const PASSPHRASE_MIN = 8;

// ---- The automatic backup

function NewKey({ close }: { close: () => void }) {
  const { fields, submit } = useNewRecoveryKey(close);
  return (
    <Dialog title={t('backup.key.label')} onClose={close}>
      <Form className="settings-dialog-form" onSubmit={submit}>
        <p>{t('backup.key.text')}</p>
        <p className="account-note">{t('backup.replaces')}</p>
        {fields}
      </Form>
    </Dialog>
  );
}
const chooseNewKey = () => showDialog((close) => <NewKey close={() => close()} />);

const showKey = (key: string) =>
  showDialog((close) => (
    <Dialog title={t('backup.key.label')} onClose={() => close()}>
      <p>{t('backup.key.text')}</p>
      <RecoveryKey value={key} />
    </Dialog>
  ));

/** Asks before replacing or deleting what the server has. */
async function change(name: 'turnOff' | 'giveUp', key?: string, losesData = false) {
  const confirmed = await confirm({
    title: t(`backup.${name}.title`),
    text: t(losesData ? 'backup.turnOff.loses' : `backup.${name}.text`),
    action: t(`backup.${name}.action`),
    danger: true,
  });
  if (confirmed) await engine.setBackup({ key }).catch(showError);
}

function summarize(backup: Backup) {
  if (backup.state === 'restoring') return describeRestore(backup);
  if (backup.state === 'incomplete') return t('backup.incomplete');
  if (backup.state !== 'on') return t('backup.off');
  if (!backup.timeMs) return t('backup.pending');
  return t('backup.last', { day: formatDay(backup.timeMs), time: formatTime(backup.timeMs) });
}

function Automatic({ backup }: { backup: Backup }) {
  const offered = useServerInfo((info) => info?.backup !== false);
  const [requested, setRequested] = useState(false);
  useEffect(() => void loadServerInfo(), []);
  const { state, problem, key } = backup;
  // The page shows a failure from the backup's state.
  const runNow = async () => {
    setRequested(true);
    await engine.runBackup().catch(() => {});
    setRequested(false);
  };
  return (
    <>
      <Intro
        icon={problem ? CloudAlert : !key ? CloudOff : backup.running ? CloudUpload : CloudCheck}
        title={summarize(backup)}
        text={t(key || offered ? 'backup.text' : 'backup.unavailable')}
      >
        {problem && <Warning>{describeProblem(problem)}</Warning>}
        {state === 'on' && backup.omittedFiles > 0 && (
          <Warning>{t('backup.omitted', { n: formatNumber(backup.omittedFiles) })}</Warning>
        )}
        {key ? (
          <Button variant="primary" busy={backup.running || requested} onClick={runNow}>
            {t(state === 'on' ? 'backup.now' : 'backup.resume')}
          </Button>
        ) : (
          offered && (
            <Button variant="primary" onClick={chooseNewKey}>
              {t('backup.turnOn')}
            </Button>
          )
        )}
      </Intro>
      {key && (
        <Section>
          <Row title={t('backup.messages')} trailing={formatNumber(backup.messages)} />
          <Row
            title={t('backup.size')}
            trailing={t('backup.usage', {
              size: formatSize(backup.size),
              quota: formatSize(backup.quota),
            })}
          />
          <Row icon={KeyRound} title={t('backup.key.show')} onClick={() => showKey(key)} />
          {state === 'on' && (
            <Row icon={RotateCcwKey} title={t('backup.key.change')} onClick={chooseNewKey} />
          )}
          {state !== 'on' && problem && (
            <Row
              icon={CloudUpload}
              title={t('backup.giveUp.action')}
              onClick={() => change('giveUp', key)}
            />
          )}
          <Row
            icon={CloudOff}
            title={t('backup.turnOff.action')}
            danger
            onClick={() => change('turnOff', undefined, state !== 'on' || backup.remoteFiles > 0)}
          />
        </Section>
      )}
    </>
  );
}

// ---- Export files

async function exportTo(passphrase: string) {
  const data = await fetch(`data:;base64,${await engine.exportHistory({ passphrase })}`);
  saveFile(await data.blob(), `quipu-${new Date().toISOString().slice(0, 10)}.quipu`);
}

async function importFrom(file: File, passphrase: string) {
  const n = await engine.importHistory({ data: await toBase64(file), passphrase });
  showToast(t('backup.import.done', { n: formatNumber(n) }));
}

/** Imports `file`, or exports if there is none. */
function Passphrase({ file, close }: { file?: File; close: () => void }) {
  const [passphrase, setPassphrase] = useState('');
  const [repeated, setRepeated] = useState('');
  const { busy, error, run } = useAction();
  const name = file ? 'import' : 'export';
  const submit = () =>
    run(async () => {
      if (!file && passphrase.length < PASSPHRASE_MIN) throw new Error(t('backup.export.short'));
      if (!file && passphrase !== repeated) throw new Error(t('backup.export.mismatch'));
      await (file ? importFrom(file, passphrase) : exportTo(passphrase));
      close();
    });
  return (
    <Dialog title={t(`backup.${name}.title`)} onClose={close}>
      <Form className="settings-dialog-form" onSubmit={submit}>
        <p>{t(`backup.${name}.text`)}</p>
        <Field
          type="password"
          label={t('backup.passphrase')}
          autoComplete={file ? 'off' : 'new-password'}
          value={passphrase}
          onChange={(e) => setPassphrase(e.target.value)}
        />
        {!file && (
          <Field
            type="password"
            label={t('backup.export.repeat')}
            autoComplete="new-password"
            value={repeated}
            onChange={(e) => setRepeated(e.target.value)}
          />
        )}
        <ErrorText error={error} />
        <Button type="submit" variant="primary" busy={busy} disabled={!passphrase}>
          {t(`backup.${name}.action`)}
        </Button>
      </Form>
    </Dialog>
  );
}
const askPassphrase = (file?: File) =>
  showDialog((close) => <Passphrase file={file} close={() => close()} />);

export function BackupPage() {
  const backup = useBackup();
  const { value: devices, fallback } = useLoadedWithDevices(() => engine.getDevices());
  if (!devices || !backup) return fallback;
  return (
    <>
      {isPrimary(devices) ? (
        <Automatic backup={backup} />
      ) : (
        <Intro icon={CloudUpload} text={t('backup.primaryOnly')} />
      )}
      <Section title={t('backup.file')}>
        <Hint>{t('backup.fileText')}</Hint>
        <Row icon={FileDown} title={t('backup.export.title')} onClick={() => askPassphrase()} />
        <Row
          icon={FileUp}
          title={t('backup.import.title')}
          onClick={() => chooseFiles({}).then(([file]) => file && askPassphrase(file))}
        />
      </Section>
    </>
  );
}
