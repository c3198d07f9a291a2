// The welcome text and drawing that appear beside the chat list.
import { LockKeyhole } from 'lucide-react';
import { t } from '../i18n';

/** The cords of a quipu: the position and length of each, and the heights of its knots. */
const CORDS = [
  { x: 40, end: 108, knots: [58, 84] },
  { x: 72, end: 146, knots: [52, 92, 104, 116] },
  { x: 104, end: 124, knots: [70, 82] },
  { x: 136, end: 160, knots: [54, 98, 110, 138] },
  { x: 168, end: 116, knots: [64, 76, 88] },
  { x: 200, end: 134, knots: [50, 106] },
];

/** The main cord is a parabola. */
const topAt = (x: number) => 30 - 18 * ((x - 120) / 108) ** 2;

/** Fills the main pane while no conversation is open. */
export function Welcome() {
  return (
    <div className="chats-welcome">
      <div className="empty-state">
        <svg viewBox="0 0 240 168" width={240} aria-hidden>
          {CORDS.map(({ x, end, knots }) => (
            <g key={x}>
              <path d={`M${x} ${topAt(x)}V${end}`} />
              {knots.map((y) => (
                <circle key={y} cx={x} cy={y} r={4} />
              ))}
            </g>
          ))}
          <path d="M12 12Q120 48 228 12" strokeWidth={7} />
        </svg>
        <h2>{t('common.welcome')}</h2>
        <p>{t('chats.welcomeText')}</p>
      </div>
      <p className="muted">
        <LockKeyhole size={14} aria-hidden />
        {t('chats.encrypted')}
      </p>
    </div>
  );
}
