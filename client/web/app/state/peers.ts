// Caches of the names and pictures of accounts and groups, and of group membership.
import { useEffect } from 'react';
import { create } from 'zustand';
import { useShallow } from 'zustand/react/shallow';
import type { Group, Id, Peer } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { plainName } from '../ui/text';
import { getMe, onSignIn } from './session';

/** Returns a hook that reads on first use, and again when the engine reports a change. */
function cached<T>(read: (id: Id) => Promise<T>) {
  const useCache = create<Record<Id, T | undefined>>(() => ({}));
  const wanted = new Set<Id>();
  const load = (id: Id) =>
    read(id).then(
      (value) => useCache.setState({ [id]: value }),
      () => useCache.setState({ [id]: undefined }),
    );
  onEvent('peer', ({ id }) => wanted.has(id) && load(id));
  onSignIn(() => wanted.forEach(load));
  return (ids: Id[]): (T | undefined)[] => {
    useEffect(() => {
      for (const id of ids) {
        if (wanted.has(id)) continue;
        wanted.add(id);
        void load(id);
      }
    }, [ids.join()]);
    return useCache(useShallow((cache) => ids.map((id) => cache[id])));
  };
}

const usePeers = cached<Peer>((id) => engine.getPeer({ id }));
const useGroups = cached<Group>((group) => engine.getGroup({ group }));
export const usePeer = (id: Id | null | undefined) => usePeers(id ? [id] : []).at(0);
export const useGroup = (id: Id | null | undefined) => useGroups(id ? [id] : []).at(0);

/**
 * Returns the name to show for an account or a group, or "" while it is loading. A name that
 * another account chose for itself starts with "~", so that it cannot pass for a contact's.
 */
export function displayName(peer: Omit<Peer, 'picture'> | undefined): string {
  if (!peer) return '';
  const ownChoice = plainName(peer.profileName);
  return (
    plainName(peer.contactName) ||
    (ownChoice && !peer.isGroup && peer.id !== getMe() ? `~${ownChoice}` : ownChoice) ||
    t(peer.isGroup ? 'common.unnamedGroup' : 'common.unknownContact')
  );
}

export const useName = (id: Id | null | undefined): string => displayName(usePeer(id));
export const useNames = (ids: Id[]): string[] => usePeers(ids).map(displayName);
