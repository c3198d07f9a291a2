// The key file of the database (client/e2ee/vault.h), and its passphrase if the app lock is on.
import { engineError, toProblem, type Report } from '../engine/protocol';
import type { Wasm } from './host';
import type { DeviceStorage } from './storage/device';

type KeyFile = Uint8Array<ArrayBuffer>;

const KEY_FILE_MAX = 256;

export class DatabaseKey {
  /** Receives the passphrase that the user has entered. */
  onPassphrase?: (passphrase: string) => void;

  constructor(
    private readonly wasm: Wasm,
    private readonly storage: DeviceStorage,
    private readonly report: (item: Report) => void,
  ) {}

  /** Changes the passphrase of a key file. An empty file stands for a new key. */
  private convert(file: KeyFile, from: string, to: string): KeyFile {
    const { wasm } = this;
    const buffer = new Uint8Array(KEY_FILE_MAX);
    buffer.set(file);
    const result = wasm.enter((exports) =>
      wasm.lend(from.normalize(), (oldPassphrase) =>
        wasm.lend(to.normalize(), (newPassphrase) =>
          wasm.lend(buffer, (pointer, capacity) => {
            const size = exports.convert_key(
              pointer,
              file.length,
              capacity,
              oldPassphrase,
              newPassphrase,
            );
            return size > 0 ? wasm.bytes(pointer, size).slice() : (size as number);
          }),
        ),
      ),
    );
    buffer.fill(0);
    if (typeof result !== 'number') return result;
    const message = wasm.text(wasm.enter((exports) => exports.open_error()));
    throw result
      ? engineError('storage', 'store', message)
      : engineError('passphrase', 'passphrase', message);
  }

  private async askUntilCorrect(file: KeyFile): Promise<KeyFile> {
    for (let problem = null; ;) {
      this.report({ locked: true, problem });
      const passphrase = await new Promise<string>((resolve) => (this.onPassphrase = resolve));
      try {
        return this.convert(file, passphrase, '');
      } catch (error) {
        problem = toProblem(error);
      }
    }
  }

  /** Returns the key file without a passphrase. `unlocked` is from this page's previous worker. */
  async obtain(unlocked: KeyFile | null): Promise<KeyFile> {
    let file = await this.storage.loadKey();
    if (!file) await this.storage.saveKey((file = this.convert(new Uint8Array(), '', '')), false);
    if (this.storage.hasPassphrase) file = unlocked ?? (await this.askUntilCorrect(file));
    this.report({ unlockedKey: this.storage.hasPassphrase ? file.slice() : null });
    return file;
  }

  /** Implements Engine.setAppLock(). */
  async setPassphrase(current: string, passphrase: string): Promise<void> {
    const plain = this.convert((await this.storage.loadKey())!, current, '');
    await this.storage.saveKey(this.convert(plain, '', passphrase), !!passphrase);
    this.report({ unlockedKey: passphrase ? plain.slice() : null });
    plain.fill(0);
  }
}
