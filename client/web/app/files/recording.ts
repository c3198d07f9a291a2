// Records a voice note from the microphone.
import type { OutgoingFile } from '../engine/api';
import { VOICE_NOTE_NAME } from './describe';
import { toBase64 } from './images';
import { plainFile } from './prepare';
import { remux } from './remux';

const TYPES = ['audio/webm;codecs=opus', 'audio/mp4'];
const BITS_PER_SECOND = 32_000;
const LEVEL_INTERVAL_MS = 100;
const DURATION_MAX_MS = 3_600_000;
const WAVEFORM = { bars: 36, pitch: 10, thickness: 6, height: 56 };

/** Draws the levels as opaque bars on a transparent picture. */
async function drawWaveform(levels: number[]) {
  const { bars, pitch, thickness, height } = WAVEFORM;
  const canvas = new OffscreenCanvas(bars * pitch, height);
  const context = canvas.getContext('2d')!;
  const loudest = Math.max(0.1, ...levels);
  for (let bar = 0; bar < bars; bar++) {
    const from = Math.floor((bar * levels.length) / bars);
    const to = Math.ceil(((bar + 1) * levels.length) / bars);
    const level = Math.max(0, ...levels.slice(from, to)) / loudest;
    const size = 2 * Math.round(Math.max(thickness, level * height) / 2);
    context.roundRect(bar * pitch, (height - size) / 2, thickness, size, thickness / 2);
  }
  context.fill();
  const picture = await canvas.convertToBlob();
  return picture.size <= 4096 ? toBase64(picture) : '';
}

export interface Recording {
  /** Releases the microphone. */
  stop(): void;
  /** Stops, and returns the voice note. May be repeated. */
  finish(): Promise<OutgoingFile>;
}

/** `onLevel` receives the recent loudness, from 0 to 1, until the recording stops. */
export async function record(
  onLevel: (level: number, elapsedMs: number) => void,
  onStop: () => void,
): Promise<Recording> {
  const stream = await navigator.mediaDevices.getUserMedia({ audio: { channelCount: 1 } });
  try {
    return recordStream(stream, onLevel, onStop);
  } catch (error) {
    stream.getTracks().forEach((track) => track.stop());
    throw error;
  }
}

function recordStream(
  stream: MediaStream,
  onLevel: (level: number, elapsedMs: number) => void,
  onStop: () => void,
): Recording {
  const mimeType = TYPES.find((type) => MediaRecorder.isTypeSupported(type));
  const recorder = new MediaRecorder(stream, { mimeType, audioBitsPerSecond: BITS_PER_SECOND });
  recorder.start();
  const context = new AudioContext();
  const analyser = new AnalyserNode(context, { fftSize: 4096 });
  context.createMediaStreamSource(stream).connect(analyser);
  const samples = new Float32Array(analyser.fftSize);
  const levels: number[] = [];
  const parts: Blob[] = [];
  const started = performance.now();
  let elapsedMs = 0;

  const stop = () => recorder.state !== 'inactive' && recorder.stop();
  const timer = setInterval(() => {
    analyser.getFloatTimeDomainData(samples);
    const power = samples.reduce((sum, sample) => sum + sample * sample, 0) / samples.length;
    levels.push(Math.min(1, 2 * power ** 0.25));
    elapsedMs = Math.round(performance.now() - started);
    onLevel(levels.at(-1)!, elapsedMs);
    if (elapsedMs >= DURATION_MAX_MS) stop();
  }, LEVEL_INTERVAL_MS);
  recorder.ondataavailable = ({ data }) => parts.push(data);
  // The recorder also stops by itself, for example when the microphone is unplugged.
  const stopped = new Promise((resolve) => (recorder.onstop = resolve)).then(() => {
    clearInterval(timer);
    stream.getTracks().forEach((track) => track.stop());
    void context.close();
    onStop();
  });

  async function finish() {
    stop();
    await stopped;
    const raw = new Blob(parts, { type: parts[0]?.type.split(';')[0] || 'audio/webm' });
    // MediaRecorder writes neither a duration nor an index, without which players cannot seek.
    const indexed = await remux(raw).catch(() => undefined);
    const { data, durationMs } = indexed ?? { data: raw, durationMs: elapsedMs };
    const thumbnail = await drawWaveform(levels);
    return { ...plainFile(data, VOICE_NOTE_NAME, data.type, true), durationMs, thumbnail };
  }
  return { stop, finish };
}
