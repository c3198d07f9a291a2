// Shows the photos and videos of a conversation, one at a time, in the whole window.
import {
  ArrowDownToLine,
  ChevronLeft,
  ChevronRight,
  ImageOff,
  X,
  ZoomIn,
  ZoomOut,
} from 'lucide-react';
import { useEffect, useLayoutEffect, useState, type KeyboardEvent } from 'react';
import { createPortal, flushSync } from 'react-dom';
import { Avatar } from '../avatar/Avatar';
import type { Message } from '../engine/api';
import { engine } from '../engine/client';
import { isVisual, kindOf, safeName } from '../files/describe';
import { t } from '../i18n';
import { formatDateTime } from '../i18n/format';
import { useSummary } from '../messages/preview';
import { useNameOrYou } from '../state/peers';
import { Boundary } from '../ui/Boundary';
import { Button, EmptyState, IconButton } from '../ui/controls';
import { useModal } from '../ui/dialog';
import type { MenuItem } from '../ui/Menu';
import { stopAudio } from './AudioPlayer';
import { Ring, useThumbnail } from './parts';
import { load, onRemoval, save, useContent, useViewer, type Item } from './store';
import { useZoom } from './useZoom';
import './viewer.css';

/** Messages with attachments that are searched for the previous and the next item. */
const NEARBY_MESSAGES = 100;
const ZOOM_STEP = 1.5;
const PAN_PIXELS = 80;

/** Returns what the user can do with a message. False entries are skipped. */
type Actions = (message: Message) => (MenuItem | false)[];

const onClose = () => useViewer.setState(null, true);

const itemsOf = (message: Message): Item[] =>
  message.attachments.filter(isVisual).map((file) => ({ message, file }));

/** Returns the items around a message. Calls `onGone` if that is deleted or expires. */
function useNearby(message: Message, onGone: () => void) {
  const [items, setItems] = useState(() => itemsOf(message));
  useEffect(() => {
    let active = true;
    async function read() {
      const page = await engine
        .getMessages({
          conversation: message.conversation,
          around: message.id,
          attachmentsOnly: true,
          limit: NEARBY_MESSAGES,
        })
        .catch(() => null);
      if (!active) return;
      const found = page?.items.flatMap(itemsOf) ?? [];
      if (found.some((item) => item.message.id === message.id)) setItems(found);
      else onGone();
    }
    void read();
    const unsubscribe = onRemoval(read);
    return () => ((active = false), unsubscribe());
  }, [message.id]);
  return items;
}

function Screen({ first, actions }: { first: Item; actions: Actions }) {
  const [{ message, file }, setItem] = useState(first);
  const items = useNearby(message, onClose);
  const index = items.findIndex((item) => item.file.id === file.id);
  const content = useContent(file, true);
  const thumbnail = useThumbnail(file.thumbnail);
  const [unplayable, setUnplayable] = useState(0);
  const isVideo = kindOf(file) === 'video';
  const ready = content?.state === 'ready' ? content : undefined;
  const author = useNameOrYou(message.author);
  const caption = useSummary(message);
  const forward = document.dir === 'rtl' ? -1 : 1;
  const zoom = useZoom(!isVideo && !!ready?.displayable, (to) =>
    to === 'down' ? onClose() : step(to === 'left' ? forward : -forward),
  );

  const ref = useModal();
  useLayoutEffect(() => ref.current!.focus(), []);

  function step(by: number) {
    if (!items[index + by]) return;
    zoom.reset();
    setItem(items[index + by]);
    // The focused video or button may be about to disappear.
    if (isVideo || !items[index + 2 * by]) ref.current!.focus();
  }

  function onKeyDown(event: KeyboardEvent) {
    // The keys of a focused video seek, and those with modifiers belong to the browser.
    if (event.target instanceof HTMLVideoElement || event.ctrlKey || event.metaKey) return;
    const sideways = (by: number) =>
      zoom.scale > 1 ? zoom.pan(-by * PAN_PIXELS, 0) : step(by * forward);
    const keys: Record<string, () => void> = {
      ArrowLeft: () => sideways(-1),
      ArrowRight: () => sideways(1),
      ArrowUp: () => zoom.pan(0, PAN_PIXELS),
      ArrowDown: () => zoom.pan(0, -PAN_PIXELS),
      '+': () => zoom.zoom(ZOOM_STEP),
      '=': () => zoom.zoom(ZOOM_STEP),
      '-': () => zoom.zoom(1 / ZOOM_STEP),
      '0': zoom.reset,
    };
    if (!keys[event.key]) return;
    event.preventDefault();
    keys[event.key]();
  }

  function renderContent() {
    if (content?.state === 'failed')
      return (
        <EmptyState icon={ImageOff} title={content.error}>
          <Button onClick={() => void load(file)}>{t('common.retry')}</Button>
        </EmptyState>
      );
    if (!ready)
      return (
        <>
          {thumbnail && <img className="media-viewer-preview" src={thumbnail} alt="" />}
          <span className="media-disc" role="img" aria-label={t('common.loading')}>
            <Ring transfer={`download/${file.id}`} />
          </span>
        </>
      );
    if (!ready.displayable || unplayable === file.id)
      return (
        <EmptyState icon={ImageOff} title={t(isVideo ? 'media.noPlay' : 'media.noView')}>
          <Button onClick={() => void save(file)}>{t('media.saveInstead')}</Button>
        </EmptyState>
      );
    const name = safeName(file.name);
    return isVideo ? (
      <video
        key={file.id}
        src={ready.url}
        aria-label={name}
        controls
        controlsList="nodownload"
        autoPlay
        playsInline
        onPlay={stopAudio}
        onError={() => setUnplayable(file.id)}
      />
    ) : (
      <img key={file.id} src={ready.url} alt={name} style={zoom.style} draggable={false} />
    );
  }

  const stepButton = (by: number) =>
    items[index + by] && (
      <IconButton
        icon={by < 0 ? ChevronLeft : ChevronRight}
        label={t(by < 0 ? 'media.previous' : 'media.next')}
        className="directional media-viewer-step"
        data-step={by}
        onClick={() => step(by)}
      />
    );
  return (
    <dialog
      ref={ref}
      className="fullscreen media-viewer"
      aria-label={t('media.viewer')}
      tabIndex={-1}
      onCancel={onClose}
      onKeyDown={onKeyDown}
    >
      <div className="media-viewer-header">
        <Avatar id={message.author} size={40} />
        <div className="media-card-text">
          <bdi className="truncate">{author}</bdi>
          <span className="muted truncate">{formatDateTime(message.timeMs)}</span>
        </div>
        {!isVideo && (
          <>
            <IconButton
              icon={ZoomOut}
              label={t('media.zoomOut')}
              className="desktop-only"
              aria-disabled={zoom.scale === 1}
              onClick={() => zoom.zoom(1 / ZOOM_STEP)}
            />
            <IconButton
              icon={ZoomIn}
              label={t('media.zoomIn')}
              className="desktop-only"
              aria-disabled={!zoom.canZoomIn}
              onClick={() => zoom.zoom(ZOOM_STEP)}
            />
          </>
        )}
        <IconButton
          icon={ArrowDownToLine}
          label={t('common.save')}
          onClick={() => void save(file)}
        />
        <IconButton icon={X} label={t('common.close')} onClick={onClose} />
      </div>
      <div className="media-viewer-stage" data-zoomed={zoom.scale > 1} {...zoom.stage}>
        {renderContent()}
      </div>
      {stepButton(-1)}
      {stepButton(1)}
      <p className="media-viewer-caption" dir="auto">
        {message.text && caption}
      </p>
      <div className="media-viewer-actions">
        {actions(message).map(
          (action) =>
            action && (
              // The page cannot take the focus until the viewer has closed.
              <Button
                key={action.label}
                variant="text"
                onClick={() => (flushSync(onClose), action.onSelect())}
              >
                <action.icon size={18} className="directional" aria-hidden />
                {action.label}
              </Button>
            ),
        )}
      </div>
    </dialog>
  );
}

/** Belongs to the open conversation, and closes with it. openViewer() shows it. */
export function Viewer({ actions }: { actions: Actions }) {
  const first = useViewer();
  useEffect(() => onClose, []);
  if (!first) return null;
  // The details of the conversation can hide its pane.
  return createPortal(
    <Boundary onError={onClose}>
      <Screen first={first} actions={actions} />
    </Boundary>,
    document.body,
  );
}
