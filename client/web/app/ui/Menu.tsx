// The pop-up menu of actions that the web app's screens share.
import * as Dropdown from '@radix-ui/react-dropdown-menu';
import type { LucideIcon } from 'lucide-react';
import { useRef, useState, type ReactElement } from 'react';
import { useLayer } from './layers';

export interface MenuItem {
  icon: LucideIcon;
  label: string;
  danger?: boolean;
  onSelect: () => void;
}

interface MenuProps extends Pick<Dropdown.DropdownMenuProps, 'open' | 'onOpenChange'> {
  /** The button that opens the menu. */
  children: ReactElement;
  /** False entries are skipped. */
  items: (MenuItem | false)[];
}

export function MenuItems(props: Pick<MenuProps, 'items'> & { beforeSelect?: () => void }) {
  return props.items.map(
    (item) =>
      item && (
        <Dropdown.Item
          key={item.label}
          className="menu-item"
          data-danger={item.danger}
          onSelect={() => {
            props.beforeSelect?.();
            item.onSelect();
          }}
        >
          <item.icon size={18} aria-hidden />
          {item.label}
        </Dropdown.Item>
      ),
  );
}

export function Menu({ children, items, ...state }: MenuProps) {
  const trigger = useRef<HTMLButtonElement>(null);
  const [ownOpen, setOwnOpen] = useState(false);
  const { open = ownOpen, onOpenChange = setOwnOpen } = state;
  useLayer(open, () => onOpenChange(false));
  // A modal menu would inject a style element, which the Content Security Policy forbids.
  return (
    <Dropdown.Root
      modal={false}
      dir={document.dir === 'rtl' ? 'rtl' : 'ltr'}
      {...{ open, onOpenChange }}
    >
      <Dropdown.Trigger ref={trigger} asChild>
        {children}
      </Dropdown.Trigger>
      <Dropdown.Portal>
        <Dropdown.Content className="menu" align="end" sideOffset={4} collisionPadding={8} loop>
          {/* A dialog that an item opens returns the focus to the element that had it. */}
          <MenuItems items={items} beforeSelect={() => trigger.current?.focus()} />
        </Dropdown.Content>
      </Dropdown.Portal>
    </Dropdown.Root>
  );
}
