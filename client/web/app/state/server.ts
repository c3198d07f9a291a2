// The server's description of itself (GET /v1/server), which needs no account.
import { create } from 'zustand';

export interface ServerInfo {
  /** False if the operator has disabled registration by phone number. */
  registration: boolean;
  /** False if the operator has disabled backups. */
  backup: boolean;
  /** The server sends no SMS, and writes the codes to sms.log in its data directory. */
  development: boolean;
}

/** Null until loadServerInfo() succeeds. */
export const useServerInfo = create<ServerInfo | null>(() => null);

/** Never rejects: the information is optional, and the app also starts offline. */
export async function loadServerInfo(): Promise<void> {
  const response = await fetch('v1/server').catch(() => null);
  if (response?.ok) useServerInfo.setState(await response.json().catch(() => null), true);
}
