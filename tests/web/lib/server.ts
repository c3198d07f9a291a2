// Real quipud processes, and the terminal client.
import { expect } from '@playwright/test';
import { spawn, type ChildProcess } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
export const BUILD = process.env.QUIPU_BUILD ?? path.join(ROOT, 'build/release');

/** Settings of quipud, such as { 'push.grace': 0 }. */
export type Settings = Record<string, string | number>;

const DEFAULTS: Settings = {
  'shards.count': 2,
  'journal.file_size': '4MiB',
  'registration.provider': 'log',
  'registration.number_codes': 100,
  'registration.country_hourly_limit': 0,
};

/** Polls often at first, because most conditions hold within milliseconds. */
export const POLL = { intervals: [20, 50, 100, 200] };

/** A running program of this build. */
export class Program {
  readonly child: ChildProcess;
  /** The exit status, or null after a signal. */
  readonly exited: Promise<number | null>;
  stdout = '';
  stderr = '';

  constructor(name: string, args: string[], env?: NodeJS.ProcessEnv) {
    // setpriv ends the program even if the test runner is killed.
    this.child = spawn('setpriv', ['--pdeathsig', 'TERM', path.resolve(BUILD, name), ...args], {
      env: { ...process.env, ...env },
    });
    this.child.stdout!.setEncoding('utf8').on('data', (text) => (this.stdout += text));
    this.child.stderr!.setEncoding('utf8').on('data', (text) => (this.stderr += text));
    this.child.stdin!.on('error', () => {});
    this.exited = once(this.child, 'close').then(([status]) => status);
  }

  /** Waits until standard output or standard error matches. */
  async waitFor(pattern: RegExp): Promise<RegExpMatchArray> {
    await expect.poll(() => this.stdout + this.stderr, POLL).toMatch(pattern);
    return (this.stdout + this.stderr).match(pattern)!;
  }

  writeLine(line: string): void {
    this.child.stdin!.write(line + '\n');
  }

  /** Closes standard input, waits for a successful exit, and returns standard output. */
  async finish(): Promise<string> {
    this.child.stdin!.end();
    expect(await this.exited, `${this.child.spawnargs.slice(3).join(' ')}\n${this.stderr}`).toBe(0);
    return this.stdout;
  }

  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    this.child.kill(signal);
    await this.exited;
  }
}

export class ServerNode {
  program?: Program;
  readonly url: string;
  readonly data: string;

  constructor(
    private server: Server,
    readonly id: number,
  ) {
    this.url = `http://${server.host}:${8080 + id}`;
    this.data = path.join(server.dir, `node${id}`);
  }

  /** Starts the node unless it is running, and waits until it is ready. */
  async start(): Promise<void> {
    const settings = Object.entries({ ...this.server.settings, 'node.id': this.id });
    const program = (this.program ??= this.server.spawn('quipud', [
      ...['--data', this.data, '--listen', new URL(this.url).host],
      ...settings.flatMap(([key, value]) => ['--set', `${key}=${value}`]),
    ]));
    const ready = async () => {
      if (program.child.exitCode !== null) throw new Error(`quipud exited: ${program.stderr}`);
      return fetch(`${this.url}/readyz`).then((r) => r.text(), String);
    };
    await expect.poll(ready, { ...POLL, timeout: 60_000 }).toBe('ready\n');
  }

  async stop(signal?: NodeJS.Signals): Promise<void> {
    await this.program?.kill(signal);
    this.program = undefined;
  }

  /** Runs quipuctl, and returns its JSON output. */
  async ctl(...args: string[]): Promise<any> {
    const program = this.server.spawn('quipuctl', ['--json', '--data', this.data, ...args]);
    return JSON.parse(await program.finish());
  }
}

/** One node or a cluster, on a loopback address of its own. */
export class Server {
  readonly host = `127.${randomInt(128, 255)}.${randomInt(256)}.${randomInt(1, 255)}`;
  /** A temporary directory, which close() deletes. */
  readonly dir = fs.mkdtempSync(path.join(os.tmpdir(), 'quipu-web-'));
  readonly nodes: ServerNode[];
  /** The address of the app, without a final slash. */
  url: string;
  /** A change takes effect at the next start(). */
  readonly settings: Settings;
  private programs: Program[] = [];
  private numbers = 0;

  constructor(settings: Settings = {}, size = 1) {
    this.nodes = Array.from({ length: size }, (_, i) => new ServerNode(this, i + 1));
    this.url = this.nodes[0].url;
    this.settings = { ...DEFAULTS, ...(size > 1 && this.clusterSettings()), ...settings };
  }

  private clusterSettings(): Settings {
    return {
      ...Object.fromEntries(
        this.nodes.map(({ id }) => [`peers.${id}`, `${this.host}:${9080 + id}`]),
      ),
      'node.loops': Math.min(8, Math.ceil(os.cpus().length / this.nodes.length)),
      'tokens.key': path.join(this.dir, 'token.key'),
      'transparency.key': path.join(this.dir, 'log.key'),
      'registration.key': path.join(this.dir, 'number.key'),
      'media.path': path.join(this.dir, 'media'),
    };
  }

  /** Starts a program that close() kills. */
  spawn(name: string, args: string[], env?: NodeJS.ProcessEnv): Program {
    this.programs.push(new Program(name, args, env));
    return this.programs.at(-1)!;
  }

  async start(): Promise<this> {
    await Promise.all(this.nodes.map((node) => node.start()));
    return this;
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  async restart(): Promise<void> {
    await this.stop();
    await this.start();
  }

  async close(): Promise<void> {
    await Promise.all(this.programs.map((program) => program.kill()));
    fs.rmSync(this.dir, { recursive: true, force: true });
  }

  /** Returns a phone number that is new to this server. */
  newNumber(): string {
    return `+1202555${1000 + this.numbers++}`;
  }

  protected smsLogs(): string[] {
    return this.nodes.map((node) => path.join(node.data, 'sms.log'));
  }

  /** Waits for a verification code for `number`, and returns the latest one. */
  async smsCode(number: string, field: 'code' | 'text' = 'code'): Promise<string> {
    const latest = () =>
      this.smsLogs()
        .flatMap((file) => fs.readFileSync(file, 'utf8').split('\n'))
        .filter((line) => line.includes(`"${number}"`))
        .map((line) => JSON.parse(line))
        .sort((a, b) => a.time - b.time)
        .at(-1)?.[field];
    await expect.poll(latest, POLL).toBeDefined();
    return latest();
  }

  /** Returns the log of each quipud process so far. */
  logs(): string {
    const servers = this.programs.filter(({ child }) => child.spawnargs[3].endsWith('/quipud'));
    return servers.map((program) => program.stderr).join('\n');
  }
}

/** A deployment that another program runs. `smsLog` has the format of a node's sms.log. */
export class ExternalServer extends Server {
  constructor(
    url: string,
    private smsLog: string,
  ) {
    super();
    this.url = url;
    this.nodes.length = 0;
  }

  protected override smsLogs(): string[] {
    return [this.smsLog];
  }
}

/** A profile of the terminal client, `quipu`. It has no account until register() or `link`. */
export class Terminal {
  readonly home: string;
  /** The options of `quipu register` for a new profile. */
  readonly setupOptions: string[];
  id = '';
  number = '';

  constructor(
    readonly server: Server,
    readonly name: string,
  ) {
    this.home = fs.mkdtempSync(path.join(server.dir, 'terminal-'));
    const gateways = server.nodes.map((node) => `--gateway=${node.url.replace('http', 'ws')}`);
    this.setupOptions = ['--name', name, ...gateways];
  }

  /** Starts an interactive or long-running command. */
  spawn(...args: string[]): Program {
    return this.server.spawn('quipu', ['--home', this.home, ...args]);
  }

  /** Runs a command that must succeed, and returns its output. */
  run(...args: string[]): Promise<string> {
    return this.spawn(...args).finish();
  }

  /** Like run(), with --json. Returns one object for each line. */
  async json(...args: string[]): Promise<any[]> {
    const lines = (await this.run('--json', ...args)).split('\n');
    return lines.filter(Boolean).map((line) => JSON.parse(line));
  }

  async register(): Promise<this> {
    this.number = this.server.newNumber();
    const program = this.spawn('register', ...this.setupOptions, this.number);
    program.writeLine(await this.server.smsCode(this.number));
    await program.finish();
    this.id = (await this.json('whoami'))[0].account;
    return this;
  }

  async addContact(other: { id: string; name: string }): Promise<void> {
    await this.run('contacts', 'add', other.name, other.id);
  }
}
