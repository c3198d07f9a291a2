// Shows QR codes, and reads them from the camera.
import './qr.css';
import { CameraOff } from 'lucide-react';
import { useEffect, useEffectEvent, useMemo, useRef, useState } from 'react';
import { encode } from 'uqr';
import { t } from '../i18n';
import { Button, Field, Form, Spinner } from './controls';
import { Dialog, showDialog } from './dialog';

const SCAN_INTERVAL_MS = 150;
const SCAN_SIDE_MAX = 800; // pixels; decoding a larger frame would block the main thread

/** Is dark on light in both themes, because some scanners cannot read an inverted code. */
export function QrCode({ text, label }: { text: string; label: string }) {
  const { size, path } = useMemo(() => {
    const { size, data } = encode(text, { ecc: 'M', border: 4 });
    const squares = data.flatMap((row, y) =>
      row.map((dark, x) => (dark ? `M${x} ${y}h1v1h-1z` : '')),
    );
    return { size, path: squares.join('') };
  }, [text]);
  return (
    <svg className="qr-code" viewBox={`0 0 ${size} ${size}`} role="img" aria-label={label}>
      <path d={path} shapeRendering="crispEdges" />
    </svg>
  );
}

/** Plays the camera in `video` and resolves to the first code that it shows. */
async function readCode(video: HTMLVideoElement, signal: AbortSignal): Promise<string | null> {
  const stream = await navigator.mediaDevices.getUserMedia({
    video: { facingMode: 'environment', width: { ideal: 1280 } },
  });
  try {
    const { default: decode } = await import('jsqr');
    const canvas = document.createElement('canvas');
    const context = canvas.getContext('2d', { willReadFrequently: true })!;
    video.srcObject = stream;
    while (!signal.aborted) {
      if (video.videoWidth) {
        const scale = Math.min(1, SCAN_SIDE_MAX / Math.max(video.videoWidth, video.videoHeight));
        const width = (canvas.width = Math.round(video.videoWidth * scale));
        const height = (canvas.height = Math.round(video.videoHeight * scale));
        context.drawImage(video, 0, 0, width, height);
        const code = decode(context.getImageData(0, 0, width, height).data, width, height);
        if (code?.data) return code.data;
      }
      await new Promise((resolve) => setTimeout(resolve, SCAN_INTERVAL_MS));
    }
    return null;
  } finally {
    stream.getTracks().forEach((track) => track.stop());
  }
}

function Camera({ onCode }: { onCode: (code: string) => void }) {
  const video = useRef<HTMLVideoElement>(null);
  const [state, setState] = useState<'starting' | 'playing' | 'denied' | 'unavailable'>('starting');
  const report = useEffectEvent(onCode);
  useEffect(() => {
    const abort = new AbortController();
    readCode(video.current!, abort.signal).then(
      (code) => code && report(code),
      (error) => setState(error.name === 'NotAllowedError' ? 'denied' : 'unavailable'),
    );
    return () => abort.abort();
  }, []);
  if (state === 'denied' || state === 'unavailable') {
    return (
      <p className="qr-no-camera" role="status">
        <CameraOff size={28} aria-hidden />
        {t(`qr.${state}`)}
      </p>
    );
  }
  return (
    <>
      <div className="qr-camera">
        <video
          ref={video}
          className="cover"
          autoPlay
          muted
          playsInline
          aria-hidden
          onPlaying={() => setState('playing')}
        />
        {state === 'starting' ? <Spinner size={28} /> : <span className="qr-frame" />}
      </div>
      {/* Focusing the text field would cover the camera with a touch screen's keyboard. */}
      <p
        className="muted qr-hint"
        tabIndex={-1}
        data-autofocus={matchMedia('(pointer: coarse)').matches || undefined}
      >
        {t('qr.hint')}
      </p>
    </>
  );
}

function Scanner({ title, close }: { title: string; close: (code?: string) => void }) {
  const [text, setText] = useState('');
  return (
    <Dialog title={title} onClose={() => close()}>
      <Camera onCode={close} />
      <Form className="qr-paste" onSubmit={() => close(text.trim())}>
        <Field
          label={t('qr.paste')}
          value={text}
          onChange={(e) => setText(e.target.value)}
          dir="ltr"
          autoComplete="off"
          spellCheck={false}
        />
        <Button type="submit" variant="primary" disabled={!text.trim()}>
          {t('common.next')}
        </Button>
      </Form>
    </Dialog>
  );
}

/** Opens a dialog that scans a code with the camera or accepts a pasted one. */
export const scanCode = (title: string): Promise<string | undefined> =>
  showDialog<string>((close) => <Scanner title={title} close={close} />);
