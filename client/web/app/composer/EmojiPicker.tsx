// The searchable emoji picker, which emoji.tsx loads on first use.
import { defaultEmojiDataResolver, EmojiPicker, type EmojiPickerListComponents } from 'frimousse';
import { Search } from 'lucide-react';
import { t } from '../i18n';
import { Spinner } from '../ui/controls';

// vite.config.ts copies the data of these languages. Emojibase has no Arabic.
const DATA_LANGUAGES = ['en', 'es', 'zh'];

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
  const { lang } = document.documentElement;
  return (
    <EmojiPicker.Root
      className="composer-emoji-root"
      columns={8}
      locale={DATA_LANGUAGES.includes(lang) ? lang : 'en'}
      emojibaseUrl="emoji"
      resolveEmojiData={async (locale, options) => {
        try {
          return await defaultEmojiDataResolver(locale, options);
        } catch (error) {
          if (!options.signal?.aborted) props.onError();
          throw error;
        }
      }}
      onEmojiSelect={({ emoji }) => props.onPick(emoji)}
    >
      <div className="composer-emoji-bar">
        <label className="search-field">
          <Search size={17} aria-hidden />
          <EmojiPicker.Search
            aria-label={t('composer.emoji.search')}
            placeholder={t('composer.emoji.search')}
            autoFocus={!matchMedia('(pointer: coarse)').matches}
          />
        </label>
        <EmojiPicker.SkinToneSelector
          className="icon-button"
          aria-label={t('composer.emoji.skinTone')}
        />
      </div>
      {/* The arrow keys of the picker assume left-to-right rows. */}
      <EmojiPicker.Viewport className="composer-emoji-viewport" dir="ltr" tabIndex={0}>
        <EmojiPicker.Loading className="composer-emoji-state">
          <Spinner />
        </EmojiPicker.Loading>
        <EmojiPicker.Empty className="composer-emoji-state">
          {t('composer.emoji.none')}
        </EmojiPicker.Empty>
        <EmojiPicker.List components={COMPONENTS} aria-label={t('composer.emoji.title')} />
      </EmojiPicker.Viewport>
    </EmojiPicker.Root>
  );
}
