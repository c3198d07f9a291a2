// Copies video and audio packets into a new container, which has an index and no metadata. A worker
// does that, because the library is large and a long video would make the page stutter.
import type { OutgoingFile } from '../engine/api';

export type Remuxed = Pick<OutgoingFile, 'data' | 'width' | 'height' | 'durationMs'>;

/** Fails if the main video or audio track cannot be copied. All other tracks are dropped. */
export function remux(file: Blob, signal?: AbortSignal): Promise<Remuxed> {
  signal?.throwIfAborted();
  const worker = new Worker(new URL('./remux.worker.ts', import.meta.url), { type: 'module' });
  return new Promise<Remuxed>((resolve, reject) => {
    const fail = () => reject(new Error('cannot copy the tracks of the file'));
    worker.onmessage = ({ data }) => (data ? resolve(data) : fail());
    worker.onerror = fail;
    signal?.addEventListener('abort', fail);
    worker.postMessage(file);
  }).finally(() => worker.terminate());
}
