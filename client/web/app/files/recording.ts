// Records a voice note from the microphone.
import { chosenDevice, listDevices } from '../preferences/mediaDevices';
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

/**
 * A voice note that can be paused and continued. The recorder reads a node of an audio graph, rather
 * than the microphone, so that a pause can release the microphone.
 */
export class Recording {
  private readonly context = new AudioContext();
  private readonly analyser = new AnalyserNode(this.context, { fftSize: 4096 });
  private readonly recorder: MediaRecorder;
  private readonly parts: Blob[] = [];
  private readonly levels: number[] = [];
  private elapsedMs = 0;
  /** Is aborted by the next pause. */
  private take?: AbortController;

  /** `onLevel` receives the recent loudness, from 0 to 1, until the next `onPause`. */
  constructor(
    private readonly onLevel: (level: number, elapsedMs: number) => void,
    private readonly onPause: () => void,
  ) {
    const sink = new MediaStreamAudioDestinationNode(this.context, { channelCount: 1 });
    this.analyser.connect(sink);
    const mimeType = TYPES.find((type) => MediaRecorder.isTypeSupported(type));
    this.recorder = new MediaRecorder(sink.stream, {
      mimeType,
      audioBitsPerSecond: BITS_PER_SECOND,
    });
    this.recorder.ondataavailable = ({ data }) => this.parts.push(data);
  }

  /** Opens the microphone, and appends to the recording. Fails as getUserMedia() does. */
  async resume(): Promise<void> {
    this.take?.abort();
    const { signal } = (this.take = new AbortController());
    void this.context.resume();
    await listDevices();
    // Chromium ignores a device ID that is not exact.
    const exact = chosenDevice('microphone');
    const stream = await navigator.mediaDevices.getUserMedia({
      audio: { channelCount: 1, deviceId: exact ? { exact } : undefined },
    });
    const [track] = stream.getTracks();
    if (signal.aborted) return track.stop();
    signal.addEventListener('abort', () => track.stop());
    track.onended = () => this.pause(); // It was unplugged, or the permission was revoked.
    const source = this.context.createMediaStreamSource(stream);
    source.connect(this.analyser);
    if (this.recorder.state === 'paused') this.recorder.resume();
    else this.recorder.start();
    const started = performance.now() - this.elapsedMs;
    const timer = setInterval(() => this.measure(started), LEVEL_INTERVAL_MS);
    signal.addEventListener('abort', () => {
      clearInterval(timer);
      this.recorder.pause();
      source.disconnect();
    });
  }

  private measure(started: number) {
    const samples = new Float32Array(this.analyser.fftSize);
    this.analyser.getFloatTimeDomainData(samples);
    const power = samples.reduce((sum, sample) => sum + sample * sample, 0) / samples.length;
    this.levels.push(Math.min(1, 2 * power ** 0.25));
    this.elapsedMs = Math.round(performance.now() - started);
    this.onLevel(this.levels.at(-1)!, this.elapsedMs);
    if (this.elapsedMs >= DURATION_MAX_MS) this.pause();
  }

  /** Releases the microphone. */
  pause(): void {
    this.take?.abort();
    this.onPause();
  }

  /** Pauses, and returns the voice note so far. */
  async read(): Promise<OutgoingFile> {
    this.pause();
    await new Promise((resolve) => {
      this.recorder.addEventListener('dataavailable', resolve, { once: true });
      this.recorder.requestData();
    });
    const raw = new Blob(this.parts, { type: this.parts[0].type.split(';')[0] || 'audio/webm' });
    // MediaRecorder writes neither a duration nor an index, without which players cannot seek.
    const indexed = await remux(raw).catch(() => undefined);
    const { data, durationMs } = indexed ?? { data: raw, durationMs: this.elapsedMs };
    const thumbnail = await drawWaveform(this.levels);
    return { ...plainFile(data, VOICE_NOTE_NAME, data.type, true), durationMs, thumbnail };
  }

  close(): void {
    this.take?.abort();
    this.recorder.stop();
    void this.context.close();
  }
}
