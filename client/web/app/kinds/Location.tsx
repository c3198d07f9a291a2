// A location in the timeline, and the form that sends one. Neither contacts a map service.
import { LocateFixed, MapPin } from 'lucide-react';
import { useState } from 'react';
import type { Message } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { Button, ErrorText, Field, useAction } from '../ui/controls';
import { plainName } from '../ui/text';
import { Heading, LINE_MAX, SendDialog, type FormProps } from './parts';

const LOCATE_TIMEOUT_MS = 30_000;
const COORDINATES = /^(?:geo:)?([-+]?\d+(?:\.\d+)?)[,\s]+([-+]?\d+(?:\.\d+)?)$/;

/** Six decimals resolve 11 cm. */
const degrees = (value: number) => String(+value.toFixed(6));

export function LocationEntry({ message }: { message: Message }) {
  const { latitude, longitude, accuracyM } = message.location!;
  const [north, east] = [degrees(latitude), degrees(longitude)];
  return (
    <div className="kinds-entry">
      <Heading
        icon={MapPin}
        title={plainName(message.text) || t('kinds.name.location')}
        detail={<bdi dir="ltr">{`${north}, ${east}`}</bdi>}
      />
      {accuracyM > 0 && (
        <p className="muted">{t('kinds.location.accuracy', { number: formatNumber(accuracyM) })}</p>
      )}
      <div className="kinds-actions">
        <a
          href={`geo:${north},${east}${accuracyM ? `;u=${accuracyM}` : ''}`}
          target="_blank"
          rel="noreferrer"
        >
          {t('kinds.location.openApp')}
        </a>
        <a
          href={`https://www.openstreetmap.org/?mlat=${north}&mlon=${east}&zoom=16`}
          target="_blank"
          rel="noreferrer"
        >
          {t('kinds.location.openWeb')}
        </a>
      </div>
    </div>
  );
}

const locate = () =>
  new Promise<GeolocationPosition>((resolve, reject) =>
    navigator.geolocation.getCurrentPosition(
      resolve,
      ({ code, PERMISSION_DENIED }) =>
        reject(
          new Error(
            t(code === PERMISSION_DENIED ? 'kinds.location.denied' : 'kinds.location.failed'),
          ),
        ),
      { enableHighAccuracy: true, timeout: LOCATE_TIMEOUT_MS },
    ),
  );

export function LocationForm({ destination, close }: FormProps) {
  const [{ typed, accuracyM }, setPosition] = useState({ typed: '', accuracyM: 0 });
  const [label, setLabel] = useState('');
  const locating = useAction();
  const [, latitude, longitude] = (COORDINATES.exec(typed.trim()) ?? []).map(Number);
  async function fill() {
    const { coords } = await locate();
    setPosition({
      typed: `${degrees(coords.latitude)}, ${degrees(coords.longitude)}`,
      accuracyM: Math.ceil(coords.accuracy),
    });
  }
  return (
    <SendDialog
      title={t('kinds.name.location')}
      complete={Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180}
      close={close}
      send={() =>
        engine.sendLocation({ ...destination, text: label.trim(), latitude, longitude, accuracyM })
      }
    >
      <Button busy={locating.busy} onClick={() => locating.run(fill)} data-autofocus>
        {!locating.busy && <LocateFixed size={18} aria-hidden />}
        {t('kinds.location.locate')}
      </Button>
      <ErrorText error={locating.error} />
      <Field
        label={t('kinds.location.coordinates')}
        hint={
          accuracyM
            ? t('kinds.location.accuracy', { number: formatNumber(accuracyM) })
            : t('kinds.location.hint')
        }
        value={typed}
        placeholder="48.8583, 2.2944"
        dir="ltr"
        autoComplete="off"
        onChange={(e) => setPosition({ typed: e.target.value, accuracyM: 0 })}
      />
      <Field
        label={t('kinds.location.label')}
        value={label}
        maxLength={LINE_MAX}
        dir="auto"
        autoComplete="off"
        onChange={(e) => setLabel(e.target.value)}
      />
    </SendDialog>
  );
}
