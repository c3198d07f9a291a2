// The page that lists, renames, links and removes the account's devices.
// prettier-ignore
import {
  EllipsisVertical, KeyRound, Laptop, MonitorSmartphone, Pencil, Plus, Smartphone, SquareTerminal,
  Tablet, Trash2,
} from 'lucide-react';
import { useEffect, useState } from 'react';
import { isPrimary } from '../account/devices';
import { resetKeyLog } from '../account/keyLog';
import { linkOtherDevice } from '../account/LinkOtherDevice';
import type { Device } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatDay, formatFullDate, formatNumber } from '../i18n/format';
import { Button, ErrorText, IconButton, Row, Section, useAction } from '../ui/controls';
import { confirm, Dialog, showDialog } from '../ui/dialog';
import { askText } from '../ui/forms';
import { Menu } from '../ui/Menu';
import { isolate, plainName } from '../ui/text';
import { showError, showToast } from '../ui/toast';
import { Hint, Intro, useLoadedWithDevices } from './parts';

const ICONS = {
  unknown: MonitorSmartphone,
  phone: Smartphone,
  tablet: Tablet,
  computer: Laptop,
  terminal: SquareTerminal,
};

const nameOf = (device: Device) =>
  plainName(device.name) || t('settings.devices.name', { n: formatNumber(device.id) });

const rename = (device: Device) =>
  askText({
    title: t('settings.devices.renameTitle'),
    text: t('settings.devices.renameText'),
    label: t('chats.name'),
    initial: nameOf(device),
    submit: (name) => engine.renameDevice({ device: device.id, name: plainName(name) }),
  });

async function remove(device: Device) {
  const confirmed = await confirm({
    title: t('settings.devices.removeTitle', { name: isolate(nameOf(device)) }),
    text: t('settings.devices.removeText'),
    action: t('settings.devices.remove'),
    danger: true,
  });
  if (confirmed) await engine.removeDevice({ device: device.id });
}

function TransferDialog({ device, close }: { device: Device; close: () => void }) {
  const { busy, error, run } = useAction();
  const [abort] = useState(() => new AbortController());
  const name = isolate(nameOf(device));
  async function cancel() {
    abort.abort();
    close();
    // Once the device list names the next primary device, only its removal stops the transfer.
    const devices = await engine.getDevices().catch(() => []);
    if (devices.some((d) => d.nextPrimary)) showError(new Error(t('errors.name.transfer-pending')));
  }
  async function transfer() {
    await engine.transferPrimary({ device: device.id }, abort.signal);
    showToast(t('primary.done', { name }));
    close();
  }
  return (
    <Dialog
      title={t('primary.title', { name })}
      onClose={cancel}
      actions={
        <>
          <Button onClick={cancel} data-autofocus>
            {t('common.cancel')}
          </Button>
          <Button variant="primary" busy={busy} onClick={() => run(transfer)}>
            {t('primary.make')}
          </Button>
        </>
      }
    >
      <p>{t('primary.text')}</p>
      <ErrorText error={error} />
    </Dialog>
  );
}

const makePrimary = (device: Device) =>
  showDialog((close) => <TransferDialog device={device} close={() => close()} />);

function describeOrigin({ primary, nextPrimary, addedMs }: Device) {
  if (nextPrimary) return t('primary.next');
  if (primary) return t('settings.devices.primary');
  return addedMs
    ? t('settings.devices.linkedOn', { date: formatFullDate(addedMs) })
    : t('settings.devices.linked');
}

function DeviceRow(props: { device: Device; removable: boolean; onChange: () => void }) {
  const { device, removable, onChange } = props;
  const Icon = ICONS[device.kind];
  const run = (action: (device: Device) => Promise<unknown>) => () =>
    action(device).then(onChange, showError);
  const activity = device.current
    ? t('settings.devices.current')
    : device.activeMs > 0 && t('settings.devices.active', { day: formatDay(device.activeMs) });
  return (
    <Row
      leading={
        <span
          className="settings-device"
          role="img"
          aria-label={t(`settings.devices.kind.${device.kind}`)}
        >
          <Icon size={20} aria-hidden />
        </span>
      }
      title={<bdi>{nameOf(device)}</bdi>}
      detail={
        <>
          <span className="settings-line">{describeOrigin(device)}</span>
          {activity && (
            <span className="settings-line" data-current={device.current}>
              {activity}
            </span>
          )}
        </>
      }
      trailing={
        <Menu
          items={[
            { icon: Pencil, label: t('details.rename'), onSelect: run(rename) },
            removable &&
              !device.nextPrimary && {
                icon: KeyRound,
                label: t('primary.make'),
                onSelect: run(makePrimary),
              },
            removable && {
              icon: Trash2,
              label: t('settings.devices.remove'),
              danger: true,
              onSelect: run(remove),
            },
          ]}
        >
          <IconButton
            icon={EllipsisVertical}
            label={t('settings.devices.options', { name: isolate(nameOf(device)) })}
          />
        </Menu>
      }
    />
  );
}

export function Devices() {
  const { value: devices, reload, fallback } = useLoadedWithDevices(() => engine.getDevices());
  useEffect(() => {
    const abort = new AbortController();
    engine.refreshDevices(undefined, abort.signal).then(reload, () => {});
    return () => abort.abort();
  }, []);
  if (!devices) return fallback;
  const primary = isPrimary(devices);
  return (
    <>
      <Intro
        icon={MonitorSmartphone}
        text={t(primary ? 'settings.devices.text' : 'settings.devices.primaryOnly')}
      >
        {primary && (
          <Button variant="primary" onClick={() => linkOtherDevice().then(reload, showError)}>
            <Plus size={18} aria-hidden />
            {t('settings.devices.link')}
          </Button>
        )}
      </Intro>
      <Section title={t('settings.devices.list')}>
        {!devices.length && <Hint>{t('settings.devices.none')}</Hint>}
        {devices.map((device) => (
          <DeviceRow
            key={device.id}
            device={device}
            removable={primary && !device.current}
            onChange={reload}
          />
        ))}
      </Section>
      <Section>
        <Row title={t('account.keyLog.open')} onClick={resetKeyLog} />
      </Section>
    </>
  );
}
