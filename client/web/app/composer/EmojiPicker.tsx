// The searchable emoji picker, which emoji.tsx loads on first use.
import { defaultEmojiDataResolver, EmojiPicker, type EmojiPickerListComponents } from 'frimousse';
// prettier-ignore
import {
  Flag, Hand, Hash, Lightbulb, PawPrint, Pizza, Plane, Search, Smile, Volleyball, type LucideIcon,
} from 'lucide-react';
import { useRef, useState } from 'react';
import { t } from '../i18n';
import { LANGUAGES } from '../i18n/languages';
import { IconButton, Spinner } from '../ui/controls';
import { rememberEmoji, useRecentEmoji } from './recentEmoji';

// In the order of Emojibase's groups.
const CATEGORIES: Record<string, LucideIcon> = {
  smileys: Smile,
  people: Hand,
  nature: PawPrint,
  food: Pizza,
  travel: Plane,
  activities: Volleyball,
  objects: Lightbulb,
  symbols: Hash,
  flags: Flag,
};

function dataLanguage() {
  const { lang } = document.documentElement;
  return LANGUAGES[lang].emoji ? lang : 'en';
}

export const loadEmoji = async () =>
  (await defaultEmojiDataResolver(dataLanguage(), { emojibaseUrl: 'emoji' })).emojis;

// The library counts rows and columns from 0, but ARIA counts from 1.
const fromOne = (index?: number) => (index === undefined ? undefined : index + 1);

const COMPONENTS: Partial<EmojiPickerListComponents> = {
  CategoryHeader: ({ category, ...props }) => (
    <div className="composer-emoji-category" {...props}>
      {category.label}
    </div>
  ),
  Row: (props) => <div {...props} aria-rowindex={fromOne(props['aria-rowindex'])} />,
  Emoji: ({ emoji, ...props }) => (
    <button
      type="button"
      className="composer-emoji-cell"
      {...props}
      aria-colindex={fromOne(props['aria-colindex'])}
    >
      {emoji.emoji}
    </button>
  ),
};

export function Picker(props: { onPick: (emoji: string) => void; onError: () => void }) {
  const recent = useRecentEmoji();
  const viewport = useRef<HTMLDivElement>(null);
  const [searching, setSearching] = useState(false);
  const [current, setCurrent] = useState(0);
  const pick = (emoji: string) => (rememberEmoji(emoji), props.onPick(emoji));
  // The library renders an element for every category, even while it is out of view.
  const offsets = () =>
    [
      ...viewport.current!.querySelectorAll<HTMLElement>(
        '[frimousse-list-sizer] > [frimousse-category]',
      ),
    ].map((category) => category.offsetTop);
  return (
    <EmojiPicker.Root
      className="composer-emoji-root"
      columns={8}
      locale={dataLanguage()}
      emojibaseUrl="emoji"
      resolveEmojiData={async (locale, options) => {
        try {
          return await defaultEmojiDataResolver(locale, options);
        } catch (error) {
          if (!options.signal?.aborted) props.onError();
          throw error;
        }
      }}
      onEmojiSelect={({ emoji }) => pick(emoji)}
    >
      <div className="composer-emoji-bar">
        <label className="search-field">
          <Search size={17} aria-hidden />
          <EmojiPicker.Search
            aria-label={t('composer.emoji.search')}
            placeholder={t('composer.emoji.search')}
            onChange={(e) => setSearching(!!e.target.value.trim())}
            autoFocus={!matchMedia('(pointer: coarse)').matches}
          />
        </label>
        <EmojiPicker.SkinToneSelector
          className="icon-button"
          aria-label={t('composer.emoji.skinTone')}
        />
      </div>
      {!searching && recent.length > 0 && (
        <div className="composer-emoji-recent" role="group" aria-label={t('composer.emoji.recent')}>
          <div className="composer-emoji-category">{t('composer.emoji.recent')}</div>
          {recent.map((emoji) => (
            <button
              key={emoji}
              type="button"
              className="composer-emoji-cell"
              onClick={() => pick(emoji)}
            >
              {emoji}
            </button>
          ))}
        </div>
      )}
      {/* The arrow keys of the picker assume left-to-right rows. */}
      <EmojiPicker.Viewport
        ref={viewport}
        className="composer-emoji-viewport"
        dir="ltr"
        tabIndex={0}
        onScrollCapture={(e) =>
          setCurrent(offsets().findLastIndex((top) => top <= e.currentTarget.scrollTop + 1))
        }
      >
        <EmojiPicker.Loading className="composer-emoji-state">
          <Spinner />
        </EmojiPicker.Loading>
        <EmojiPicker.Empty className="composer-emoji-state">
          {t('composer.emoji.none')}
        </EmojiPicker.Empty>
        <EmojiPicker.List components={COMPONENTS} aria-label={t('composer.emoji.title')} />
      </EmojiPicker.Viewport>
      {!searching && (
        <div className="composer-emoji-tabs">
          {Object.entries(CATEGORIES).map(([name, icon], i) => (
            <IconButton
              key={name}
              icon={icon}
              label={t(`composer.emoji.category.${name}`)}
              aria-current={i === current}
              onClick={() => viewport.current!.scrollTo({ top: offsets()[i] })}
            />
          ))}
        </div>
      )}
    </EmojiPicker.Root>
  );
}
