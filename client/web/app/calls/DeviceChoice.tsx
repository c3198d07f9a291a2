// The choice of the microphone, the camera and the speaker, in the settings and during a call.
import { useEffect, useId } from 'react';
import { t } from '../i18n';
import { usePreferences } from '../preferences';
import { Button, ErrorText, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import {
  chosenDevice,
  listDevices,
  openCamera,
  openMicrophone,
  useDevices,
  type DeviceKind,
} from '../preferences/mediaDevices';

/** Chromium also lists the system's default devices under these IDs. */
const ALIASES = ['default', 'communications'];

function Choice({ kind }: { kind: DeviceKind }) {
  const id = useId();
  const devices = useDevices((all) => all[kind]);
  usePreferences((preferences) => preferences[kind]);
  const { busy, error, run } = useAction();
  async function allow() {
    const track = await (kind === 'camera' ? openCamera() : openMicrophone()).catch(({ message }) =>
      Promise.reject(new Error(t(message))),
    );
    await listDevices();
    track.stop();
  }
  return (
    <div className="field">
      <label htmlFor={id}>{t(`calls.devices.${kind}`)}</label>
      <select
        id={id}
        value={chosenDevice(kind)}
        onChange={(e) => usePreferences.setState({ [kind]: e.target.value })}
      >
        <option value="">{t('calls.devices.default')}</option>
        {devices
          .filter(({ deviceId }) => !ALIASES.includes(deviceId))
          .map(({ deviceId, label }) => (
            <option key={deviceId} value={deviceId}>
              {label}
            </option>
          ))}
      </select>
      {!devices.length && kind !== 'speaker' && (
        <>
          <Button variant="text" busy={busy} onClick={() => run(allow)}>
            {t('calls.devices.allow')}
          </Button>
          <ErrorText error={error} />
        </>
      )}
    </div>
  );
}

export function DeviceChoice() {
  useEffect(() => void listDevices(), []);
  return (
    <div className="call-devices">
      <Choice kind="microphone" />
      <Choice kind="camera" />
      {'setSinkId' in HTMLMediaElement.prototype && <Choice kind="speaker" />}
    </div>
  );
}

export const chooseDevices = () =>
  showDialog((close) => (
    <Dialog title={t('settings.media.title')} onClose={() => close()}>
      <DeviceChoice />
    </Dialog>
  ));
