// REST requests for the push subscription (push.ts), which libquipu leaves to the application.
import { EngineError } from '../engine/api';
import { engine } from '../engine/client';

const TIMEOUT_MS = 15_000;

/** Returns the response's JSON, if it has any. Fails with an EngineError, as the engine does. */
export async function request<T = void>(method: string, path: string, body?: object): Promise<T> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const token = await engine.accessToken(undefined, signal);
  const response = await fetch(path, {
    method,
    signal,
    cache: 'no-store',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    body: body && JSON.stringify(body),
  }).catch((error) => {
    throw new EngineError({ code: 'network', name: 'network', message: String(error) });
  });
  const result = await response.json().catch(() => undefined);
  if (response.ok) return result;
  // The type of a problem (RFC 9457) is a URI that ends with the error name.
  const name = /[a-z-]+$/.exec(result?.type)?.[0] ?? 'http';
  throw new EngineError({ code: 'server', name, message: `HTTP status ${response.status}` });
}
