// Measurements inside a page. They use the DOM and the browser's own counters, not the app's state.
import type { Page } from '@playwright/test';
import { engineOf, expect, POLL } from '../lib';

declare global {
  /** Exists in pages that installProbe() has prepared. */
  const probe: ReturnType<typeof createProbe>;
}

/** Runs in the page, before the app. Times are Unix times in milliseconds unless noted. */
function createProbe() {
  /** A task that is posted during an animation frame runs after that frame is painted. */
  const nextTask = (): Promise<void> =>
    (window as any).scheduler.postTask(() => {}, { priority: 'user-blocking' });
  const nextFrame = () => new Promise(requestAnimationFrame);
  const afterPaint = () => nextFrame().then(nextTask);
  const log = () => document.querySelector<HTMLElement>('[role=log]');

  function visibleMessages(): Element[] {
    const frame = log()?.getBoundingClientRect();
    return [...(log()?.querySelectorAll('article') ?? [])].filter((message) => {
      const { top, bottom } = message.getBoundingClientRect();
      const inFrame = bottom > frame!.top && top < frame!.bottom;
      return inFrame && message.checkVisibility({ visibilityProperty: true });
    });
  }

  /** Returns the end of the first frame in which `condition` holds, or Infinity after 20 s. */
  async function whenPainted(condition: () => unknown): Promise<number> {
    for (const deadline = Date.now() + 20_000; Date.now() < deadline;) {
      await nextFrame();
      if (condition()) return nextTask().then(Date.now);
    }
    return Infinity;
  }

  /** Scrolls up by `step` pixels per frame. Returns the largest unrequested movement, in pixels. */
  async function scrollUp(frames: number, step: number): Promise<number> {
    let jump = 0;
    for (let i = 0; i < frames; i++) {
      const anchor = visibleMessages()[0];
      const expected = anchor.getBoundingClientRect().top + Math.min(step, log()!.scrollTop);
      log()!.scrollTop -= step;
      await afterPaint();
      const same = log()!.querySelector(`[data-message="${anchor.getAttribute('data-message')}"]`);
      const actual = same?.getBoundingClientRect().top ?? Infinity;
      jump = Math.max(jump, Math.abs(actual - expected));
    }
    return jump;
  }

  const self = {
    log,
    visibleMessages,
    afterPaint,
    whenPainted,
    scrollUp,
    /** The time of the latest click or key press. */
    lastInput: 0,
    /** The duration of the longest task. The browser reports only those of over 50 ms. */
    longestTask: 0,
    /** When the page's latest RTCPeerConnection connected. */
    callConnected: 0,
    /** Milliseconds from the start of the navigation until chats, messages and composer show. */
    usable: whenPainted(
      () =>
        document.querySelector('nav [role=listitem]') &&
        document.querySelector('main textarea') &&
        visibleMessages().length,
    ).then((time) => time - Date.now() + performance.now()),
  };
  for (const type of ['click', 'keydown']) {
    const note = ({ timeStamp }: Event) =>
      (self.lastInput = Date.now() - (performance.now() - timeStamp));
    addEventListener(type, note, { capture: true });
  }
  new PerformanceObserver((list) => {
    self.longestTask = Math.max(self.longestTask, ...list.getEntries().map((e) => e.duration));
  }).observe({ type: 'longtask' });
  window.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super(configuration);
      this.addEventListener('connectionstatechange', () => {
        if (this.connectionState === 'connected') self.callConnected = Date.now();
      });
    }
  };
  return self;
}

export const installProbe = (page: Page) => page.addInitScript(`window.probe = (${createProbe})()`);

/** Returns the duration of the longest main-thread task during `action`, or 0 if under 50 ms. */
export async function longestTask(page: Page, action: () => Promise<unknown>): Promise<number> {
  await page.evaluate(() => probe.afterPaint().then(() => (probe.longestTask = 0)));
  await action();
  return page.evaluate(() => probe.afterPaint().then(() => probe.longestTask));
}

/** Returns the size of the engine's WebAssembly memory, which the worker does not expose. */
async function wasmBytes(page: Page): Promise<number> {
  const worker = page.workers().find((w) => /\/worker-/.test(w.url()))!;
  const seen = await worker.evaluateHandle(() => {
    const { prototype } = WebAssembly.Memory;
    const original = Object.getOwnPropertyDescriptor(prototype, 'buffer')!;
    const result = { bytes: 0 };
    Object.defineProperty(prototype, 'buffer', {
      get() {
        Object.defineProperty(prototype, 'buffer', original);
        result.bytes = this.buffer.byteLength;
        return this.buffer;
      },
    });
    return result;
  });
  await engineOf(page).getStatus();
  return seen.evaluate(({ bytes }) => bytes);
}

/**
 * Returns a function that measures the heaps of the page and of its current worker, including
 * garbage, and the engine's memory. Playwright has no protocol session for a worker.
 */
export async function heapMeter(page: Page): Promise<() => Promise<number>> {
  const session = await page.context().newCDPSession(page);
  let sessionId = '';
  let workerHeap: Record<string, number> | undefined;
  session.on('Target.attachedToTarget', (event) => {
    if (event.targetInfo.type === 'worker') sessionId = event.sessionId;
  });
  session.on('Target.receivedMessageFromTarget', ({ message }) => {
    workerHeap ??= JSON.parse(message).result;
  });
  await session.send('Target.setAutoAttach', { autoAttach: true, waitForDebuggerOnStart: false });
  return async () => {
    workerHeap = undefined;
    const message = JSON.stringify({ id: 1, method: 'Runtime.getHeapUsage' });
    await session.send('Target.sendMessageToTarget', { sessionId, message });
    await expect.poll(() => workerHeap, POLL).toBeDefined();
    const heaps = [await session.send('Runtime.getHeapUsage'), workerHeap!];
    const sizes = heaps.map((h) => h.usedSize + h.embedderHeapUsedSize + h.backingStorageSize);
    return sizes[0] + sizes[1] + (await wasmBytes(page));
  };
}
