// The sidebar page that creates a group.
import { Camera } from 'lucide-react';
import { useState } from 'react';
import type { Base64, Id } from '../engine/api';
import { engine } from '../engine/client';
import { pictureUrl } from '../files/images';
import { choosePicture } from '../files/picture';
import { t } from '../i18n';
import { navigate, showChat } from '../state/navigation';
import { Button, ErrorText, Field, Page, useAction } from '../ui/controls';
import { plainName } from '../ui/text';
import { useContacts, whenOnline } from './model';
import { Picker } from './pickers';

export function NewGroup() {
  const [title, setTitle] = useState('');
  const [picture, setPicture] = useState<Base64>();
  const [members, setMembers] = useState<Id[]>([]);
  const { busy, error, run } = useAction();

  async function create() {
    const group = await whenOnline(() =>
      engine.groupCreate({ title: plainName(title), picture, members }),
    );
    showChat(group);
  }

  return (
    <Page title={t('chats.newGroup')} onBack={() => navigate({ sidebar: 'new-chat' })}>
      <div className="chats-identity">
        <button
          type="button"
          className="empty-icon chats-picture"
          aria-label={t('chats.choosePicture')}
          title={t('chats.choosePicture')}
          onClick={() => choosePicture().then((chosen) => setPicture(chosen ?? picture))}
        >
          {picture ? <img src={pictureUrl(picture)} alt="" /> : <Camera size={26} aria-hidden />}
        </button>
        <Field
          label={t('chats.groupName')}
          data-initial-focus
          dir={title ? 'auto' : undefined}
          autoComplete="off"
          value={title}
          onChange={(e) => setTitle(e.target.value)}
        />
      </div>
      <Picker candidates={useContacts()} selected={members} onChange={setMembers} />
      <div className="chats-footer">
        <ErrorText error={error} />
        <Button
          variant="primary"
          busy={busy}
          disabled={!plainName(title)}
          onClick={() => run(create)}
        >
          {t('chats.createGroup')}
        </Button>
      </div>
    </Page>
  );
}
