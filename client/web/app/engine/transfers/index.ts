// The worker's implementation of transfers-api.ts.
import type { ExtensionFactory } from '../extension';
import { Cache } from './cache';
import { Context, toEngineError } from './context';
import { download } from './downloads';
import { Uploads } from './uploads';

/** Deletions come in bursts. */
const SWEEP_DELAY_MS = 500;

/** Calls `open` on first use, and again after a failure, such as full storage. */
function lazy<T>(open: () => Promise<T>) {
  let opened: Promise<T> | undefined;
  return () =>
    (opened ??= open().catch((error) => {
      opened = undefined;
      throw error;
    }));
}

const rethrow = (error: unknown) => Promise.reject(toEngineError(error));

export const transfers: ExtensionFactory = (host) => {
  const context = new Context(host);
  const cache = lazy(() => Cache.open(host));
  const uploads = lazy(() =>
    Uploads.open(context, async (id, file) => (await cache()).adopt(id, file)),
  );
  const withUploads = <T>(action: (queue: Uploads) => T) => uploads().then(action).catch(rethrow);

  let sweepTimer: ReturnType<typeof setTimeout> | undefined;
  function scheduleSweep() {
    sweepTimer ??= setTimeout(() => {
      sweepTimer = undefined;
      cache()
        .then((files) => files.sweep())
        .catch(() => {});
    }, SWEEP_DELAY_MS);
  }

  return {
    methods: {
      sendFiles: (params, signal) => withUploads((queue) => queue.stage(params, signal)),
      // The app calls this when it starts, which also resumes the uploads.
      getUploads: () => {
        scheduleSweep();
        return withUploads((queue) => queue.list());
      },
      retryUpload: ({ upload }) => withUploads((queue) => queue.retry(upload)),
      cancelUpload: ({ upload }) => withUploads((queue) => queue.cancel(upload)),
      download: async ({ attachment }, signal) => {
        await withUploads((queue) => queue.handover).catch(() => {});
        const files = await cache().catch(() => undefined);
        return download(context, files, attachment, signal).catch(rethrow);
      },
    },
    onEvent(event) {
      if (event.type === 'state' && event.status.state === 'online') context.onOnline();
      if (event.type === 'timeline') scheduleSweep();
      if (event.type === 'messages' && event.updated.some((m) => m.deletedBy)) scheduleSweep();
    },
  };
};
