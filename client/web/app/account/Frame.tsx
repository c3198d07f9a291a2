// The layout of the screens that come before the chats.
import { ChevronDown, EyeOff, Globe, type LucideIcon } from 'lucide-react';
import { useEffect, useRef, type CSSProperties, type ReactNode } from 'react';
import { useRuntime } from '../engine/client';
import { t, translationNotice } from '../i18n';
import { LANGUAGES } from '../i18n/languages';
import { usePreferences } from '../preferences';
import { BackButton, Form } from '../ui/controls';

export const Logo = ({ size }: { size: number }) => (
  <img src="icon.svg" alt="" width={size} height={size} />
);

// The colour and the length of each cord, followed by the positions of its knots.
const CORDS: [string, number, ...number[]][] = [
  ['#7fe0cb', 190, 70, 140, 156],
  ['#f6e7c8', 270, 104, 120, 136, 226],
  ['#f4b860', 220, 62, 176],
  ['#7fe0cb', 320, 96, 190, 206, 280],
  ['#f08a72', 250, 58, 74, 150, 212],
  ['#f6e7c8', 300, 122, 232, 248, 264],
  ['#8cc8ff', 205, 80, 96, 166],
  ['#f4b860', 275, 66, 148, 164, 236],
  ['#7fe0cb', 175, 112, 128],
];

/** A quipu: the knotted cords in which the Incas recorded messages. */
const Cords = () => (
  <svg className="account-cords" viewBox="0 0 400 400" preserveAspectRatio="xMidYMin" aria-hidden>
    <path
      d="M-400 -16Q-200 -16 0 34Q200 84 400 34Q600 -16 800 -16"
      stroke="#f6e7c8"
      strokeWidth="6"
    />
    {CORDS.map(([color, length, ...knots], i) => {
      const x = 48 + i * 38;
      const y = 34 + 100 * (x / 400) * (1 - x / 400);
      return (
        <g key={i} transform={`translate(${x} ${y})`} stroke={color} fill={color}>
          <g style={{ '--cord': i } as CSSProperties}>
            <path d={`M0 0v${length}`} strokeWidth="3" />
            <path d="M0 -3v7" strokeWidth="9" />
            {knots.map((at) => (
              <ellipse key={at} cy={at} rx="6.5" ry="6" />
            ))}
          </g>
        </g>
      );
    })}
  </svg>
);

function LanguageChoice() {
  return (
    <label className="account-language">
      <Globe size={16} aria-hidden />
      <select
        aria-label={t('settings.language')}
        defaultValue={document.documentElement.lang}
        onChange={(e) => usePreferences.setState({ language: e.target.value })}
      >
        {Object.entries(LANGUAGES).map(([code, { name }]) => (
          <option key={code} value={code} lang={code}>
            {name}
          </option>
        ))}
      </select>
      <ChevronDown size={16} aria-hidden />
    </label>
  );
}

export function Frame({ children }: { children: ReactNode }) {
  const ephemeral = useRuntime((s) => s.ephemeral);
  const notice = translationNotice();
  return (
    <main className="account-frame">
      <div className="account-card">
        <div className="account-hero">
          <Cords />
          <p>{t('account.tagline')}</p>
        </div>
        <div className="account-content">
          {children}
          {ephemeral && (
            <p className="account-note account-private" role="status" data-warning>
              <EyeOff size={16} aria-hidden />
              <span>
                <strong>{t('account.private.title')}</strong> {t('account.private.text')}
              </span>
            </p>
          )}
          {notice && <p className="account-translation">{notice}</p>}
          <LanguageChoice />
        </div>
      </div>
    </main>
  );
}

interface StepProps {
  icon?: LucideIcon;
  title: string;
  text?: ReactNode;
  onBack?: () => void;
  onSubmit?: () => void;
  children: ReactNode;
}

/** One screen within a Frame. Without an icon it has the logo. */
export function Step({ icon: Icon, title, text, onBack, onSubmit, children }: StepProps) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    // The button that led here is gone. Moving the focus makes screen readers announce the step.
    if (document.activeElement === document.body) heading.current?.focus();
  }, [title]);
  return (
    <Form className="account-step" data-welcome={!Icon} onSubmit={onSubmit}>
      {onBack && <BackButton className="account-back" onClick={onBack} />}
      <header>
        {Icon ? (
          <span className="account-icon">
            <Icon size={26} aria-hidden />
          </span>
        ) : (
          <Logo size={64} />
        )}
        <h1 ref={heading} tabIndex={-1}>
          {title}
        </h1>
        {text && <p>{text}</p>}
      </header>
      {children}
    </Form>
  );
}
