// The WebRTC connection of an active call.
//
// Both tracks are negotiated from the start, so turning the camera on needs no renegotiation. Only
// the caller makes offers, so offers cannot collide; the callee asks the caller for an ICE restart.
// docs/internals/calls.md describes the signals.

/** Candidates that are gathered within this time share one message. */
const BATCH_MS = 15;
/** A short interruption usually ends without an ICE restart. */
const RESTART_DELAY_MS = 1500;
const RESTART_INTERVAL_MS = 6000;
const GIVE_UP_MS = 30_000;

export interface PeerMedia {
  muted: boolean;
  /** The peer sends video, which shows its screen if `screen` is set. */
  camera: boolean;
  screen: boolean;
}

type Signal =
  | { type: 'offer' | 'answer'; sdp: string }
  | { type: 'candidate'; candidate: RTCIceCandidateInit }
  | ({ type: 'media' } & PeerMedia)
  | { type: 'restart' };

/** Each further section of an offer would make this device encode its tracks once more. */
const hasExpectedTracks = (sdp: string) =>
  (sdp.match(/^m=\w*/gm) ?? []).sort().join() === 'm=audio,m=video';

export interface ConnectionOptions {
  isCaller: boolean;
  configuration: RTCConfiguration;
  /** Returns a configuration with new TURN credentials. */
  renewConfiguration: () => Promise<RTCConfiguration>;
  send: (text: string) => void;
  onVideo: (stream: MediaStream) => void;
  onPeerMedia: (media: PeerMedia) => void;
  onConnected: (connected: boolean) => void;
  /** The peer has closed the connection, or it cannot be established. */
  onLost: () => void;
}

export class Connection {
  private readonly pc: RTCPeerConnection;
  private readonly speaker = new Audio();
  private readonly closed = new AbortController();
  private tracks: Record<string, MediaStreamTrack | null> = {};
  private outgoing: Signal[] = [];
  /** Serializes the asynchronous steps of the negotiation. */
  private steps = Promise.resolve();
  private timers: number[] = [];

  constructor(private readonly options: ConnectionOptions) {
    const pc = (this.pc = new RTCPeerConnection(options.configuration));
    pc.onicecandidate = ({ candidate }) => {
      if (candidate?.candidate) this.send({ type: 'candidate', candidate: candidate.toJSON() });
    };
    pc.ontrack = ({ track, receiver }) => {
      const stream = new MediaStream([track]);
      if (track.kind === 'video') return options.onVideo(stream);
      this.speaker.srcObject = stream;
      this.speaker.play().catch(() => {});
      const transport = receiver.transport;
      transport?.addEventListener('statechange', () => transport.state === 'closed' && this.lose());
    };
    pc.onconnectionstatechange = () => this.onState();
    const { signal } = this.closed;
    addEventListener('online', () => this.restart(), { signal });
    this.awaitConnection(RESTART_INTERVAL_MS);
    if (!options.isCaller) return;
    for (const kind of ['audio', 'video']) pc.addTransceiver(kind);
    this.enqueue(() => this.describe());
  }

  /** Sends these tracks from now on. The caller remains their owner. */
  setMedia(audio: MediaStreamTrack | null, video: MediaStreamTrack | null, screen: boolean): void {
    this.tracks = { audio, video };
    this.enqueue(() => this.attachTracks());
    this.send({ type: 'media', muted: !audio?.enabled, camera: !!video, screen });
  }

  /** "" is the system's default. If the device cannot be used, the previous one remains. */
  setSpeaker(id: string): void {
    this.speaker.setSinkId?.(id).catch(() => {});
  }

  /** Handles untrusted text from the peer. Anything malformed is ignored. */
  receive(text: string): void {
    this.enqueue(async () => {
      for (const signal of JSON.parse(text)) await this.handle(signal).catch(() => {});
    });
  }

  close(): void {
    this.closed.abort();
    this.timers.forEach(clearTimeout);
    this.speaker.srcObject = null;
    this.pc.close();
  }

  private lose() {
    if (!this.closed.signal.aborted) this.options.onLost();
  }

  /** A step that fails leaves the connection down, which the timers then handle. */
  private enqueue(step: () => Promise<void>) {
    this.steps = this.steps.then(step).catch(() => {});
  }

  private send(signal: Signal) {
    if (this.outgoing.push(signal) > 1) return;
    setTimeout(() => {
      if (!this.closed.signal.aborted) this.options.send(JSON.stringify(this.outgoing.splice(0)));
    }, BATCH_MS);
  }

  private async attachTracks() {
    for (const transceiver of this.pc.getTransceivers()) {
      transceiver.direction = 'sendrecv';
      await transceiver.sender.replaceTrack(this.tracks[transceiver.receiver.track.kind] ?? null);
    }
  }

  private async describe() {
    await this.pc.setLocalDescription();
    this.send({
      type: this.options.isCaller ? 'offer' : 'answer',
      sdp: this.pc.localDescription!.sdp,
    });
  }

  private async handle(signal: Signal) {
    const { isCaller } = this.options;
    if (signal.type === 'media') {
      const { muted, camera, screen } = signal;
      this.options.onPeerMedia({
        muted: muted === true,
        camera: camera === true,
        screen: screen === true,
      });
    } else if (signal.type === 'candidate') {
      await this.pc.addIceCandidate(signal.candidate);
    } else if (signal.type === 'restart' && isCaller) {
      await this.offerRestart();
    } else if (signal.type === 'answer' && isCaller) {
      await this.pc.setRemoteDescription(signal);
    } else if (signal.type === 'offer' && !isCaller && hasExpectedTracks(signal.sdp)) {
      if (this.pc.remoteDescription) await this.renewCredentials();
      await this.pc.setRemoteDescription(signal);
      await this.attachTracks();
      await this.describe();
    }
  }

  private async renewCredentials() {
    try {
      this.pc.setConfiguration(await this.options.renewConfiguration());
    } catch {
      // The old credentials may still be valid.
    }
  }

  /** Signals are not lost, so an offer that awaits its answer is not repeated. */
  private async offerRestart() {
    if (this.pc.signalingState !== 'stable') return;
    await this.renewCredentials();
    this.pc.restartIce();
    await this.describe();
  }

  private restart() {
    if (this.options.isCaller) this.enqueue(() => this.offerRestart());
    else this.send({ type: 'restart' });
  }

  private awaitConnection(firstRestartMs: number) {
    // The callee waits longer, because the caller usually notices the same interruption.
    const start = firstRestartMs + (this.options.isCaller ? 0 : RESTART_INTERVAL_MS / 2);
    for (let ms = start; ms < GIVE_UP_MS; ms += RESTART_INTERVAL_MS)
      this.timers.push(window.setTimeout(() => this.restart(), ms));
    this.timers.push(window.setTimeout(() => this.lose(), GIVE_UP_MS));
  }

  private onState() {
    const connected = this.pc.connectionState === 'connected';
    if (connected) this.timers.splice(0).forEach(clearTimeout);
    else if (!this.timers.length) this.awaitConnection(RESTART_DELAY_MS);
    this.options.onConnected(connected);
  }
}
