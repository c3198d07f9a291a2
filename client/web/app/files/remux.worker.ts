// The worker of remux.ts. It handles one file, and is then terminated.
import {
  BlobSource,
  Conversion,
  Input,
  MATROSKA,
  MkvOutputFormat,
  MP4,
  Mp4OutputFormat,
  OGG,
  Output,
  QTFF,
  StreamTarget,
  WEBM,
  WebMOutputFormat,
  type InputFormat,
  type StreamTargetChunk,
} from 'mediabunny';
import type { Remuxed } from './remux';

const CHUNK_SIZE = 4 << 20;

function containerFor(format: InputFormat) {
  if (format === MP4 || format === QTFF) return new Mp4OutputFormat({ fastStart: false });
  return format === MATROSKA ? new MkvOutputFormat() : new WebMOutputFormat();
}

/** A Blob is kept outside the JavaScript heap, and slicing it does not copy. */
function overwrite(blob: Blob, { position, data }: StreamTargetChunk) {
  const gap = new Uint8Array(Math.max(0, position - blob.size));
  return new Blob([blob.slice(0, position), gap, data, blob.slice(position + data.length)]);
}

async function copyTracks(file: Blob): Promise<Remuxed> {
  const formats = [MP4, QTFF, WEBM, MATROSKA, OGG];
  const input = new Input({ source: new BlobSource(file), formats });
  const format = containerFor(await input.getFormat());
  const video = await input.getPrimaryVideoTrack();
  const tracks = [video, await input.getPrimaryAudioTrack()].filter((track) => !!track);
  // The conversion has no option to omit the titles of tracks.
  for (const track of tracks) track.getName = async () => null;
  let blob = new Blob();
  const sink = new WritableStream<StreamTargetChunk>({
    write: (chunk) => void (blob = overwrite(blob, chunk)),
  });
  const target = new StreamTarget(sink, { chunked: true, chunkSize: CHUNK_SIZE });
  const conversion = await Conversion.init({
    input,
    output: new Output({ format, target }),
    tracks: 'primary',
    copy: { mode: 'forced', shiftTolerance: Infinity },
    tags: { creationTime: null },
    showWarnings: false,
  });
  if (tracks.some((track) => !conversion.utilizedTracks.includes(track)))
    throw new Error('a track cannot be copied');
  await conversion.execute();
  const type = video ? format.mimeType : format.mimeType.replace('video/', 'audio/');
  return {
    data: new Blob([blob], { type }),
    width: (await video?.getDisplayWidth()) ?? 0,
    height: (await video?.getDisplayHeight()) ?? 0,
    durationMs: Math.round((await input.computeDuration(tracks)) * 1000),
  };
}

onmessage = async ({ data }: MessageEvent<Blob>) =>
  postMessage(await copyTracks(data).catch(() => null));
