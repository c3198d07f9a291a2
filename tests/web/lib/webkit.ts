// Drives Debian's WebKitGTK with scripts. Playwright needs its own patched WebKit, and WebKitGTK's
// WebDriver offers only private sessions, which cannot show that data survives.
import { expect } from '@playwright/test';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import path from 'node:path';
import readline from 'node:readline';
import { POLL, ROOT, type Server } from './server';

export type WebKitMode = 'default' | 'private' | 'file-system';

const PATIENTLY = { ...POLL, timeout: 40_000 };

export class WebKit {
  private readonly child;
  private readonly exited;
  private readonly lines;
  private stderr = '';

  constructor(server: Server, mode: WebKitMode) {
    const directory = path.join(server.dir, `webkit-${mode}`);
    const script = path.join(ROOT, 'tests/web/lib/webkit.py');
    fs.mkdirSync(directory, { recursive: true });
    this.child = spawn(
      'xvfb-run',
      ['-a', '/usr/bin/python3', script, server.url, mode, directory],
      {
        detached: true,
        // TMPDIR takes the files that a killed xvfb-run leaves.
        env: {
          ...process.env,
          TMPDIR: directory,
          LC_ALL: 'C',
          WEBKIT_DISABLE_COMPOSITING_MODE: '1',
        },
      },
    );
    this.exited = once(this.child, 'exit');
    this.child.stderr.on('data', (text) => (this.stderr += text));
    this.child.stdin.on('error', () => {});
    this.lines = readline.createInterface(this.child.stdout)[Symbol.asyncIterator]();
  }

  /** Runs a function in the page. Arguments and results must be JSON values. */
  async evaluate<A extends unknown[], R>(action: (...args: A) => R, ...args: A) {
    const body = `return JSON.stringify([await (${action})(...${JSON.stringify(args)})])`;
    this.child.stdin.write(JSON.stringify(body) + '\n');
    let line;
    do line = await this.lines.next();
    while (!line.done && !line.value.startsWith('{'));
    if (line.done) throw new Error(`WebKitGTK has exited: ${this.stderr}`);
    const { result, error } = JSON.parse(line.value);
    if (error) throw new Error(error);
    return JSON.parse(result)[0] as Awaited<R>;
  }

  text(): Promise<string> {
    return this.evaluate(() => document.body.innerText).catch(String);
  }

  async expectText(text: string): Promise<void> {
    await expect.poll(() => this.text(), PATIENTLY).toContain(text);
  }

  /** Waits for a control whose name matches. Types `text` into it, or else clicks it. */
  private async use(selector: string, name: string, text?: string) {
    const act = (selector: string, name: string, text?: string | null) => {
      const scope = [...document.querySelectorAll('dialog[open]')].at(-1) ?? document;
      const control = [...scope.querySelectorAll<HTMLInputElement>(selector)].find((e) =>
        new RegExp(name).test(e.ariaLabel ?? (e.labels?.[0] ?? e).textContent!.trim()),
      );
      if (!control) return document.body.innerText;
      control.focus();
      if (text) (control.select(), document.execCommand('insertText', false, text));
      else control.click();
      // A form that is busy discards the text.
      return !text || !!control.value;
    };
    const attempt = () => this.evaluate(act, selector, name, text).catch(String);
    await expect.poll(attempt, { ...PATIENTLY, message: `use ${name}` }).toBe(true);
  }

  click = (name: string) => this.use('button:enabled', name);
  fill = (name: string, text: string) => this.use('input, textarea', name, text);

  /** Pastes a file into the composer. */
  paste(file: string): Promise<unknown> {
    const act = (name: string, base64: string) => {
      const clipboardData = new DataTransfer();
      const bytes = Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
      clipboardData.items.add(new File([bytes], name));
      const event = new ClipboardEvent('paste', { clipboardData, bubbles: true });
      document.querySelector('textarea')!.dispatchEvent(event);
    };
    return this.evaluate(act, path.basename(file), fs.readFileSync(file, 'base64'));
  }

  /** Returns the uncaught errors and the violations of the Content Security Policy. */
  problems(): Promise<string[]> {
    return this.evaluate(() => (window as any).problems);
  }

  /** Kills all of the browser's processes at once. */
  async kill(): Promise<void> {
    if (this.child.exitCode === null && !this.child.signalCode)
      process.kill(-this.child.pid!, 'SIGKILL');
    await this.exited;
  }
}
