// Caches of the names and pictures of accounts and groups, and of group membership.
import { useEffect } from 'react';
import { create } from 'zustand';
import { useShallow } from 'zustand/react/shallow';
import type { Group, Id, Peer } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { isSafePicture } from '../files/images';
import { t } from '../i18n';
import { formatPhone } from '../i18n/phone';
import { plainName } from '../ui/text';
import { getMe, onSignIn } from './session';

/** Returns a hook that reads on first use, and again when the engine reports a change. */
function cached<T>(read: (id: Id) => Promise<T>) {
  const useCache = create<Record<Id, T | undefined>>(() => ({}));
  /** The latest read of each ID. An earlier one can take longer. */
  const wanted = new Map<Id, Promise<T | undefined>>();
  async function load(id: Id) {
    wanted.set(
      id,
      read(id).catch(() => undefined),
    );
    let reading, value;
    while (reading !== wanted.get(id)) value = await (reading = wanted.get(id));
    useCache.setState({ [id]: value });
  }
  onEvent('peer', ({ id }) => wanted.has(id) && load(id));
  onSignIn(() => wanted.forEach((_, id) => load(id)));
  const useValues = (ids: Id[]): (T | undefined)[] => {
    useEffect(() => {
      for (const id of ids) if (!wanted.has(id)) void load(id);
    }, [ids.join()]);
    return useCache(useShallow((cache) => ids.map((id) => cache[id])));
  };
  return Object.assign(useValues, { load });
}

/** Formats the number of an account that has no name, because the number then serves as one. */
export const withReadableName = async <T extends Omit<Peer, 'picture'>>(peer: T): Promise<T> =>
  peer.number && !peer.contactName && !peer.profileName
    ? { ...peer, number: await formatPhone(peer.number) }
    : peer;

/** Returns an account or a group, without its picture if that must not be displayed. */
export async function readPeer(id: Id): Promise<Peer> {
  const peer = await withReadableName(await engine.getPeer({ id }));
  return !peer.picture || (await isSafePicture(peer.picture)) ? peer : { ...peer, picture: '' };
}

const usePeers = cached(readPeer);
const useGroups = cached<Group>((group) => engine.getGroup({ group }));
/** Resolves once useGroup() returns the engine's current state. */
export const reloadGroup = useGroups.load;
export const usePeer = (id: Id | null | undefined) => usePeers(id ? [id] : []).at(0);
export const useGroup = (id: Id | null | undefined) => useGroups(id ? [id] : []).at(0);

/**
 * Returns the name to show for an account or a group, or "" while it is loading. A name that
 * another account chose for itself starts with "~", so that it cannot pass for one that the
 * user gave, or for a phone number.
 */
export function displayName(peer: Omit<Peer, 'picture'> | undefined): string {
  if (!peer) return '';
  const ownChoice = plainName(peer.profileName);
  return (
    plainName(peer.contactName) ||
    (ownChoice && !peer.isGroup && peer.id !== getMe() ? `~${ownChoice}` : ownChoice) ||
    peer.number ||
    t(peer.isGroup ? 'common.unnamedGroup' : 'common.unknownContact')
  );
}

/** Like displayName(), but for the conversation with the account, which may be this one. */
export const chatName = (peer: Omit<Peer, 'picture'>): string =>
  peer.id === getMe() ? t('chats.noteToSelf') : displayName(peer);

export const useName = (id: Id | null | undefined): string => displayName(usePeer(id));
/** Like useName(), but returns "You" for this account. */
export function useNameOrYou(id: Id): string {
  const name = useName(id);
  return id === getMe() ? t('common.you') : name;
}
export const useNames = (ids: Id[]): string[] => usePeers(ids).map(displayName);
