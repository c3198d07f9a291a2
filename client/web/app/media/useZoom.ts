// Zooming and panning with the wheel, the mouse and two fingers, and swiping when not zoomed in.
import { useRef, useState, type MouseEvent, type PointerEvent, type WheelEvent } from 'react';

/** Any picture can be zoomed this far, and a larger one until each pixel is PIXEL_SIZE_MAX wide. */
const SCALE_MAX = 8;
const PIXEL_SIZE_MAX = 2;
const DOUBLE_CLICK_SCALE = 2.5;
const SWIPE_PIXELS = 60;

interface Point {
  x: number;
  y: number;
}
const ORIGIN = { x: 0, y: 0 };
const HOME = { scale: 1, ...ORIGIN };

/** The element that receives `stage` holds the zoomed one at its centre, as its first child. */
export function useZoom(enabled: boolean, onSwipe: (to: 'left' | 'right' | 'down') => void) {
  const [view, setView] = useState(HOME);
  const ref = useRef<HTMLDivElement>(null);
  const pointers = useRef(new Map<number, Point>()).current;
  const swipeStart = useRef<Point | null>(null);

  function locate({ clientX, clientY }: MouseEvent): Point {
    const { left, top, width, height } = ref.current!.getBoundingClientRect();
    return { x: clientX - left - width / 2, y: clientY - top - height / 2 };
  }

  /** Returns the highest scale, and the one at which a long picture is comfortable to read. */
  function scales() {
    const stage = ref.current;
    const image = stage?.querySelector('img');
    if (!stage || !image?.width || !image.height)
      return { max: SCALE_MAX, reading: DOUBLE_CLICK_SCALE };
    const natural =
      Math.max(image.naturalWidth, image.naturalHeight) / Math.max(image.width, image.height);
    const filling = Math.max(stage.offsetWidth / image.width, stage.offsetHeight / image.height);
    return {
      max: Math.max(SCALE_MAX, natural * PIXEL_SIZE_MAX),
      reading: Math.max(DOUBLE_CLICK_SCALE, Math.min(natural, filling)),
    };
  }

  /** Scales around `centre`, then moves, but never past the edges of the picture. */
  function change(factor: number, centre = ORIGIN, move = ORIGIN) {
    const stage = ref.current;
    const child = stage?.firstElementChild as HTMLElement | null;
    if (!enabled || !stage || !child) return;
    const { max } = scales();
    setView((old) => {
      const scale = Math.min(Math.max(old.scale * factor, 1), max);
      const along = (axis: keyof Point, size: 'offsetWidth' | 'offsetHeight') => {
        const limit = Math.max(0, (child[size] * scale - stage[size]) / 2);
        const offset = centre[axis] + ((old[axis] - centre[axis]) * scale) / old.scale + move[axis];
        return Math.min(Math.max(offset, -limit), limit);
      };
      return { scale, x: along('x', 'offsetWidth'), y: along('y', 'offsetHeight') };
    });
  }

  function onPointerDown(event: PointerEvent) {
    if (event.button || (event.target as Element).closest('button')) return;
    // The controls of a video are at its bottom, and are dragged too.
    const box = (event.target as Element).closest('video')?.getBoundingClientRect();
    if (box && event.clientY > box.bottom - 2 * SWIPE_PIXELS) return;
    if (enabled) event.currentTarget.setPointerCapture(event.pointerId);
    pointers.set(event.pointerId, locate(event));
    swipeStart.current = pointers.size === 1 && view.scale === 1 ? locate(event) : null;
  }

  function onPointerMove(event: PointerEvent) {
    const before = pointers.get(event.pointerId);
    if (!before) return;
    const now = locate(event);
    pointers.set(event.pointerId, now);
    const other = [...pointers.values()].find((point) => point !== now);
    if (!other) return change(1, ORIGIN, { x: now.x - before.x, y: now.y - before.y });
    const distance = (p: Point) => Math.hypot(p.x - other.x, p.y - other.y) || 1;
    change(distance(now) / distance(before), other);
  }

  function onPointerUp(event: PointerEvent) {
    const start = swipeStart.current;
    swipeStart.current = null;
    if (!pointers.delete(event.pointerId) || !start || event.type !== 'pointerup') return;
    const end = locate(event);
    const [dx, dy] = [end.x - start.x, end.y - start.y];
    if (Math.abs(dx) > Math.max(SWIPE_PIXELS, Math.abs(dy))) onSwipe(dx < 0 ? 'left' : 'right');
    else if (dy > 2 * SWIPE_PIXELS) onSwipe('down');
  }

  return {
    scale: view.scale,
    canZoomIn: enabled && (view.scale < SCALE_MAX || view.scale < scales().max),
    zoom: (factor: number) => change(factor),
    pan: (x: number, y: number) => change(1, ORIGIN, { x, y }),
    reset: () => setView(HOME),
    style: { translate: `${view.x}px ${view.y}px`, scale: String(view.scale) },
    stage: {
      ref,
      onPointerDown,
      onPointerMove,
      onPointerUp,
      onPointerCancel: onPointerUp,
      onWheel: (event: WheelEvent) => change(2 ** (-event.deltaY / 400), locate(event)),
      onDoubleClick: (event: MouseEvent) =>
        view.scale > 1 ? setView(HOME) : change(scales().reading, locate(event)),
    },
  };
}
