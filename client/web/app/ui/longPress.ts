import { useRef, type TouchEvent } from 'react';

const HOLD_MS = 450;
const SLOP_PX = 10;

/** Returns event handlers that detect a long press, for which iOS has no "contextmenu" event. */
export function useLongPress(onPress: (x: number, y: number) => void) {
  const press = useRef({ timer: 0, x: 0, y: 0, fired: false }).current;
  const cancel = () => clearTimeout(press.timer);
  return {
    onTouchStart({ touches }: TouchEvent) {
      cancel();
      Object.assign(press, { x: touches[0].clientX, y: touches[0].clientY, fired: false });
      press.timer = window.setTimeout(() => {
        press.fired = true;
        onPress(press.x, press.y);
      }, HOLD_MS);
    },
    onTouchMove({ touches }: TouchEvent) {
      const distance = Math.hypot(touches[0].clientX - press.x, touches[0].clientY - press.y);
      if (distance > SLOP_PX) cancel();
    },
    onTouchEnd(e: TouchEvent) {
      cancel();
      if (press.fired && e.cancelable) e.preventDefault(); // suppresses the click
    },
    onTouchCancel: cancel,
  };
}
