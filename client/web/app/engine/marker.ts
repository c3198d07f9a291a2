// Remembers that a profile has an account, in places that can outlast its database. Browsers differ
// in what they evict together with the database: some keep localStorage, and some only cookies.
import { storagePrefix } from './protocol';

const COOKIE_LIFETIME_S = 400 * 86_400; // the most that browsers allow

export function accountMarker(profile: string) {
  const key = `${storagePrefix(profile)}has-account`;
  // Unlike other storage, cookies are shared by all ports of a host.
  const cookie = `quipu-${location.port}-${profile}=1`;
  const setCookie = (maxAge: number) =>
    (document.cookie = `${cookie}; max-age=${maxAge}; samesite=strict`);
  return {
    isSet: () => !!localStorage.getItem(key) || document.cookie.split('; ').includes(cookie),
    set() {
      setCookie(COOKIE_LIFETIME_S);
      try {
        localStorage.setItem(key, '1');
      } catch {
        // localStorage is full. The cookie remains.
      }
    },
    clear() {
      setCookie(0);
      localStorage.removeItem(key);
    },
  };
}
