// The actions of a message. One menu serves all rows, and opens at a point.
import * as Dropdown from '@radix-ui/react-dropdown-menu';
// prettier-ignore
import {
  CircleCheck, Copy, Forward, Info, Pencil, Pin, PinOff, Plus, Reply, Star, StarOff, Trash2,
} from 'lucide-react';
import { useRef, useState } from 'react';
import { pickConversations } from '../chats/pickers';
import { startEdit, startReply } from '../composer/actions';
import { pickEmoji } from '../composer/emoji';
import type { Id, Message } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatDateTime } from '../i18n/format';
import {
  canAnswer,
  canCancel,
  cancel,
  canEdit,
  canForward,
  hasContent,
  nameOf,
  ownReaction,
  readPlainText,
  toggleReaction,
} from '../messages/actions';
import { useGroup } from '../state/peers';
import { getMe } from '../state/session';
import { copyText } from '../ui/clipboard';
import { Button } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { useLayer } from '../ui/layers';
import { MenuItems, type MenuItem } from '../ui/Menu';
import { withoutBidiControls } from '../ui/text';
import { showError, showToast } from '../ui/toast';
import { MessageInfo } from './MessageInfo';
import { useMayPin } from './PinnedBar';
import { toggleSelected } from './selection';

const QUICK_REACTIONS = ['👍', '❤️', '😂', '😮', '😢', '🙏'];

export interface MenuRequest {
  message: Message;
  /** The point or rectangle in the viewport next to which the menu opens. */
  x: number;
  y: number;
  width?: number;
  height?: number;
  reactionsOnly?: boolean;
  byKeyboard?: boolean;
}

const textOf = async (message: Message) => withoutBidiControls(await readPlainText(message));

export const canCopy = (message: Message) => hasContent(message) && !!message.text;

/** Of several messages, each is copied with its time and its author. */
export async function copy(...messages: Message[]) {
  const lines = messages.map(async (m) =>
    messages.length > 1
      ? `[${formatDateTime(m.timeMs)}] ${await nameOf(m.author)}: ${await textOf(m)}`
      : textOf(m),
  );
  await copyText((await Promise.all(lines)).join('\n'));
  return true;
}

/** Resolves to false if the user cancels, as does remove(). */
export async function forward(...messages: Message[]) {
  const targets = await pickConversations(t('timeline.forwardTitle'), t('timeline.action.forward'));
  if (!targets?.length) return false;
  // The engine runs calls in order.
  await Promise.all(
    messages.flatMap(({ id }) =>
      targets.map((conversation) => engine.forward({ message: id, conversation })),
    ),
  );
  showToast(t('timeline.forwardDone', { count: messages.length }));
  return true;
}

/** Returns a test of whether the user may delete a message of this conversation for everyone. */
export function useMayRetract(conversation: Id, canSend: boolean) {
  const isAdmin = useGroup(conversation)?.role === 'admin';
  return (message: Message) =>
    canSend && canAnswer(message) && (message.author === getMe() || isAdmin);
}

export async function remove(messages: Message[], forEveryone: boolean) {
  const count = messages.length;
  const areNotes = messages[0].conversation === getMe();
  const method = await showDialog<'deleteLocally' | 'deleteForEveryone'>((close) => (
    <Dialog
      title={t('timeline.delete.title', { count })}
      onClose={() => close()}
      actions={
        <div className="timeline-choices">
          {forEveryone && (
            <Button variant="danger" onClick={() => close('deleteForEveryone')}>
              {t(areNotes ? 'timeline.delete.allDevices' : 'timeline.delete.forEveryone')}
            </Button>
          )}
          <Button
            variant={forEveryone ? 'secondary' : 'danger'}
            onClick={() => close('deleteLocally')}
          >
            {t(areNotes ? 'timeline.delete.thisDevice' : 'timeline.delete.forMe')}
          </Button>
          <Button variant="text" onClick={() => close()} data-autofocus>
            {t('common.cancel')}
          </Button>
        </div>
      }
    >
      {!areNotes && (
        <p>{t(forEveryone ? 'timeline.delete.choice' : 'timeline.delete.text', { count })}</p>
      )}
    </Dialog>
  ));
  if (method) await Promise.all(messages.map(({ id }) => engine[method]({ message: id })));
  return !!method;
}

async function reactWithPicker(message: Message) {
  const emoji = await pickEmoji();
  if (emoji) await toggleReaction(message, emoji);
}

export function MessageMenu(props: {
  request: MenuRequest;
  canSend: boolean;
  onClose: () => void;
}) {
  const { message, x, y, width, height, reactionsOnly, byKeyboard } = props.request;
  const [closed, setClosed] = useState<MenuRequest>();
  useLayer(closed !== props.request, () => setClosed(props.request));
  const mayRetract = useMayRetract(message.conversation, props.canSend);
  const answerable = props.canSend && canAnswer(message);
  const mayPin = useMayPin(message.conversation);
  const { id, starred, pinnedBy } = message;

  // An action runs after the menu has closed, so that it can take the focus.
  const chosen = useRef<(message: Message) => unknown>(null);
  const choose = (action: (message: Message) => unknown) => () => (chosen.current = action);
  async function finish(event: Event) {
    event.preventDefault();
    props.onClose();
    if (document.activeElement === document.body)
      document
        .querySelector<HTMLElement>(`[data-message="${message.id}"]`)
        ?.focus({ preventScroll: true });
    try {
      await chosen.current?.(message);
    } catch (error) {
      showError(error);
    }
  }

  const item = (icon: MenuItem['icon'], key: string, action: (message: Message) => unknown) => ({
    icon,
    label: t(key),
    danger: icon === Trash2,
    onSelect: choose(action),
  });
  const items = [
    answerable && item(Reply, 'timeline.action.reply', startReply),
    canCopy(message) && item(Copy, 'common.copy', copy),
    canForward(message) && item(Forward, 'timeline.action.forward', forward),
    answerable && canEdit(message) && item(Pencil, 'timeline.action.edit', startEdit),
    hasContent(message) &&
      item(starred ? StarOff : Star, starred ? 'marks.unstar' : 'marks.star', () =>
        engine.starMessage({ message: id, on: !starred }),
      ),
    answerable &&
      mayPin &&
      item(pinnedBy ? PinOff : Pin, pinnedBy ? 'marks.unpin' : 'marks.pin', () =>
        engine.pinMessage({ message: id, on: !pinnedBy }),
      ),
    item(CircleCheck, 'timeline.action.select', toggleSelected),
    item(Info, 'timeline.action.info', () =>
      showDialog((close) => <MessageInfo initial={message} onClose={close} />),
    ),
    canCancel(message) && item(Trash2, 'timeline.action.cancel', cancel),
    message.delivery !== 'pending' &&
      item(Trash2, 'timeline.action.delete', () => remove([message], mayRetract(message))),
  ];

  return (
    <Dropdown.Root
      modal={false}
      dir={document.dir === 'rtl' ? 'rtl' : 'ltr'}
      open={closed !== props.request}
      onOpenChange={() => setClosed(props.request)}
    >
      <Dropdown.Trigger
        className="timeline-menu-anchor"
        style={{ left: x, top: y, width, height }}
        tabIndex={-1}
        aria-label={t('timeline.action.menu')}
      />
      <Dropdown.Portal>
        <Dropdown.Content
          className="timeline-menu"
          sideOffset={4}
          collisionPadding={8}
          loop
          onFocus={({ target, currentTarget }) => {
            if (byKeyboard && target === currentTarget)
              target.querySelector<HTMLElement>('[role^=menuitem]')?.focus();
          }}
          onCloseAutoFocus={finish}
        >
          {answerable && (
            <Dropdown.Group className="menu timeline-quick" onKeyDown={moveSideways}>
              {QUICK_REACTIONS.map((emoji) => (
                <Dropdown.CheckboxItem
                  key={emoji}
                  checked={emoji === ownReaction(message)}
                  onSelect={choose(() => toggleReaction(message, emoji))}
                >
                  {emoji}
                </Dropdown.CheckboxItem>
              ))}
              <Dropdown.Item
                aria-label={t('timeline.action.moreEmoji')}
                onSelect={choose(reactWithPicker)}
              >
                <Plus size={20} aria-hidden />
              </Dropdown.Item>
            </Dropdown.Group>
          )}
          {!reactionsOnly && (
            <Dropdown.Group className="menu">
              <MenuItems items={items} />
            </Dropdown.Group>
          )}
        </Dropdown.Content>
      </Dropdown.Portal>
    </Dropdown.Root>
  );
}

/** The menu handles only the vertical arrow keys, but the reactions are in a row. */
function moveSideways({ key, target }: React.KeyboardEvent) {
  if (key !== 'ArrowLeft' && key !== 'ArrowRight') return;
  const forward = (key === 'ArrowRight') !== (document.dir === 'rtl');
  const { nextElementSibling, previousElementSibling } = target as Element;
  ((forward ? nextElementSibling : previousElementSibling) as HTMLElement | null)?.focus();
}
