// The state of transfers, and the decrypted attachments that are in memory.
import { useEffect } from 'react';
import { create } from 'zustand';
import { EngineError, type Attachment, type Message, type Upload } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { kindOf, safeName } from '../files/describe';
import { measure } from '../files/images';
import { t } from '../i18n';
import { describeError } from '../i18n/format';
import { onSignIn } from '../state/session';
import { saveFile } from '../ui/save';
import { showError } from '../ui/toast';

/** Limits of the attachments that are kept although they are not on the screen. */
const IDLE_BYTES_MAX = 48 << 20;
const IDLE_FILES_MAX = 60;
/** A decoded pixel takes four bytes. */
export const PIXELS_MAX = 32e6;
const PROBLEMS = new Map([
  ['gone', 'media.gone'],
  ['not-accepted', 'media.notAccepted'],
  ['requested', 'media.state.requested'],
]);

/** By the key of the "progress" event. */
export const useProgress = create<Record<string, number | undefined>>(() => ({}));
export function clearProgress(key: string) {
  useProgress.setState(({ [key]: _, ...rest }) => rest, true);
}

export const useUploads = create<{ uploads: Upload[] }>(() => ({ uploads: [] }));

export interface Item {
  message: Message;
  file: Attachment;
}

/** The photo or video at which the viewer has opened, or null if it is closed. */
export const useViewer = create<Item | null>(() => null);
export const openViewer = (message: Message, file: Attachment) =>
  useViewer.setState({ message, file }, true);

export type Content =
  | { state: 'loading' }
  /** `displayable` is false for a photo that is malformed or has too many pixels. */
  | { state: 'ready'; blob: Blob; url: string; displayable: boolean }
  | { state: 'failed'; error: string };

export const useContents = create<Record<number, Content | undefined>>(() => ({}));

interface Load {
  stop: AbortController;
  result: Promise<Content | undefined>;
  /** The user asked for it, so it continues when it leaves the screen. */
  requested: boolean;
}

/** From the least to the most recently used. */
const loads = new Map<number, Load>();
const users = new Map<number, number>();

/** Cancels a download, or frees its result. */
export function unload(id: number) {
  const content = useContents.getState()[id];
  if (content?.state === 'ready') URL.revokeObjectURL(content.url);
  loads.get(id)?.stop.abort();
  loads.delete(id);
  useContents.setState(({ [id]: _, ...rest }) => rest, true);
}

function trim() {
  let [bytes, files] = [0, 0];
  for (const [id, { requested }] of [...loads].reverse()) {
    const content = useContents.getState()[id];
    if (users.has(id) || (content?.state === 'loading' && requested)) continue;
    if (content?.state !== 'ready') unload(id);
    else if (bytes + content.blob.size > IDLE_BYTES_MAX || ++files > IDLE_FILES_MAX) unload(id);
    else bytes += content.blob.size;
  }
}

async function fetchContent(file: Attachment, signal: AbortSignal): Promise<Content> {
  try {
    const blob = await engine.download({ attachment: file.id }, signal);
    const url = URL.createObjectURL(blob);
    const isImage = ['photo', 'gif'].includes(kindOf(file));
    const displayable = !isImage || !!(await measure(url, PIXELS_MAX).catch(() => null));
    return { state: 'ready', blob, url, displayable };
  } catch (error) {
    const key = error instanceof EngineError && PROBLEMS.get(error.problem.name);
    return { state: 'failed', error: key ? t(key) : describeError(error) };
  }
}

/** Downloads an attachment unless it is in memory. Resolves to nothing if that is canceled. */
export function load(file: Attachment, requested = true): Promise<Content | undefined> {
  const { id } = file;
  let job = useContents.getState()[id]?.state === 'failed' ? undefined : loads.get(id);
  if (!job) {
    const stop = new AbortController();
    clearProgress(`download/${id}`);
    useContents.setState({ [id]: { state: 'loading' } });
    const result = fetchContent(file, stop.signal).then((content) => {
      if (stop.signal.aborted)
        return void (content.state === 'ready' && URL.revokeObjectURL(content.url));
      useContents.setState({ [id]: content });
      clearProgress(`download/${id}`);
      setTimeout(trim);
      return content;
    });
    job = { stop, result, requested };
  }
  job.requested ||= requested;
  loads.delete(id);
  loads.set(id, job);
  return job.result;
}

/** Keeps an attachment in memory until the returned function is called. */
export function retain(id: number) {
  users.set(id, (users.get(id) ?? 0) + 1);
  return () => {
    if (users.get(id)! > 1) users.set(id, users.get(id)! - 1);
    else users.delete(id);
    setTimeout(trim);
  };
}

/** Returns the content of an attachment, if it has been requested. `automatic` requests it. */
export function useContent(file: Attachment, automatic: boolean): Content | undefined {
  useEffect(() => {
    if (!file.id) return;
    const release = retain(file.id);
    if (automatic) void load(file, false);
    return release;
  }, [file.id, automatic]);
  // A file that was requested again arrives without another attempt.
  useEffect(() => {
    if (file.state !== 'stored' || useContents.getState()[file.id]?.state !== 'failed') return;
    unload(file.id);
    if (automatic) void load(file, false);
  }, [file.state]);
  return useContents((contents) => contents[file.id]);
}

/** Returns why an attachment cannot be opened now, if there is a reason. */
export function describeObstacle(file: Attachment, content: Content | undefined) {
  if (file.state === 'requested') return t('media.state.requested');
  if (content?.state === 'failed') return content.error;
  return file.state === 'unavailable' && !content ? t('media.gone') : undefined;
}

export async function save(file: Attachment) {
  const content = await load(file);
  if (content?.state === 'failed') showError(new Error(content.error));
  if (content?.state !== 'ready') return;
  saveFile(content.blob, safeName(file.name));
}

/** Calls `listener` when messages may have been deleted or have expired. */
export function onRemoval(listener: () => void) {
  const subscriptions = [
    onEvent('timeline', listener),
    onEvent('messages', ({ updated }) => updated.some((m) => m.deletedBy) && listener()),
  ];
  return () => subscriptions.forEach((unsubscribe) => unsubscribe());
}

onRemoval(() => {
  if (!loads.size) return;
  engine.missingAttachments({ attachments: [...loads.keys()] }).then(
    (ids) => ids.forEach(unload),
    () => {},
  );
});
onEvent('progress', ({ upload, attachment, done, total }) => {
  const key = upload ? `upload/${upload}` : attachment ? `download/${attachment}` : 'staging';
  // Most downloads are automatic, and nothing else clears their progress.
  if (done === total && attachment) clearProgress(key);
  else useProgress.setState({ [key]: done / total });
});
onEvent('uploads', ({ uploads }) => {
  for (const { id } of useUploads.getState().uploads)
    if (!uploads.some((upload) => upload.id === id)) clearProgress(`upload/${id}`);
  useUploads.setState({ uploads });
});
onSignIn(() => engine.getUploads().then((uploads) => useUploads.setState({ uploads }), showError));
