// The system's back button closes the newest layer: a pane, a dialog or a menu.
//
// The browser's history only counts layers (docs/decisions/0099-history-counts-layers.md). It has at
// least one entry per open layer, and none beyond the first while no layer is open.
import { useEffect, useEffectEvent } from 'react';

const layers: { close: () => void }[] = [];
const storedDepth = (): number | undefined => history.state?.depth;

/** The number of this page's entries before the current one. */
let depth = storedDepth() ?? 0;
let saved: unknown = history.state?.saved;
/** The page itself has started a traversal of the history. */
let unwinding = false;
let scheduled = false;

function synchronize() {
  scheduled = false;
  if (unwinding) return;
  if (depth >= layers.length) history.replaceState({ depth, saved }, '');
  while (depth < layers.length) history.pushState({ depth: ++depth, saved }, '');
  // A browser keeps a limited number of entries, and ignores a traversal beyond them.
  const spare = layers.length ? 0 : Math.min(depth, history.length - 1);
  unwinding = spare > 0;
  if (unwinding) history.go(-spare);
}

/** Waits for the end of the task, in which one layer may replace another. */
function schedule() {
  if (!scheduled) queueMicrotask(synchronize);
  scheduled = true;
}

/** Adds a layer above the others, until the returned function is called. */
export function addLayer(close: () => void): () => void {
  const layer = { close };
  layers.push(layer);
  schedule();
  return () => {
    if (layers.includes(layer)) layers.splice(layers.indexOf(layer), 1);
    schedule();
  };
}

export function useLayer(open: boolean, onClose: () => void): void {
  const close = useEffectEvent(onClose);
  useEffect(() => (open ? addLayer(() => close()) : undefined), [open]);
}

/** A value that survives a reload of this tab. */
export const readSaved = () => saved;
export function save(value: unknown): void {
  saved = value;
  schedule();
}

addEventListener('popstate', () => {
  const before = depth;
  // A link to a fragment adds an entry without a state. Its handler has yet to read the address.
  if (storedDepth() === undefined) return history.replaceState({ depth: ++depth, saved }, '');
  depth = storedDepth()!;
  for (let steps = unwinding ? 0 : before - depth; steps > 0; steps--) layers.pop()?.close();
  unwinding = false;
  schedule();
});
addEventListener('pageshow', ({ persisted }) => {
  if (!persisted) return;
  depth = storedDepth() ?? 0;
  unwinding = false;
  schedule();
});
history.replaceState({ depth, saved }, '');
