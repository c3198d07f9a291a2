// A TCP proxy in front of a server, which fails as a network does.
import { once } from 'node:events';
import net from 'node:net';
import type { Server } from './server';

export class Link {
  url = '';
  private readonly sockets = new Set<net.Socket>();
  private readonly dead = new Set<net.Socket>();
  private readonly listener = net.createServer((client) => this.forward(client));

  constructor(private readonly server: Server) {}

  async open(): Promise<this> {
    await once(this.listener.listen(0, this.server.host).unref(), 'listening');
    this.url = `http://${this.server.host}:${(this.listener.address() as net.AddressInfo).port}`;
    return this;
  }

  /** The existing connections drop everything from now on, without closing. New ones work. */
  killConnections(): void {
    for (const socket of this.sockets) this.dead.add(socket);
  }

  private forward(client: net.Socket) {
    const upstream = net.connect(Number(new URL(this.server.url).port), this.server.host);
    for (const [from, to] of [
      [client, upstream],
      [upstream, client],
    ]) {
      this.sockets.add(from.unref());
      from.on('data', (data) => this.dead.has(from) || to.write(data));
      from.on('close', () => this.dead.has(from) || to.end());
      from.on('error', () => {});
    }
  }
}
