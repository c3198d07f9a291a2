// The sounds of calls and messages, synthesized so that there is nothing to download.

/** Each note is a frequency in Hz, then its start and its length in seconds. */
const TONES = {
  ringtone: {
    period: 3,
    volume: 0.25,
    notes: [659, 831, 988, 1319, 988, 1319].map((hz, i) => [hz, i * 0.18, 0.6]),
  },
  ringback: { period: 4, volume: 0.08, notes: [[425, 0, 1.2]] },
  message: { period: 0.7, volume: 0.12, notes: [784, 1175].map((hz, i) => [hz, i * 0.09, 0.5]) },
};

/** Plays the tone of a message once. Repeats the others until the returned function is called. */
export function playTone(name: keyof typeof TONES): () => void {
  const { period, volume, notes } = TONES[name];
  const context = new AudioContext();
  // One looping buffer, because the timers of a hidden page are throttled.
  const buffer = context.createBuffer(
    1,
    Math.ceil(period * context.sampleRate),
    context.sampleRate,
  );
  const samples = buffer.getChannelData(0);
  for (const [hz, start, length] of notes) {
    const offset = Math.floor(start * context.sampleRate);
    for (let i = 0; i < length * context.sampleRate; i++) {
      const s = i / context.sampleRate;
      const fade = Math.min(1, s / 0.01, (length - s) / 0.05);
      const decay = name === 'ringback' ? 1 : Math.exp(-6 * s);
      samples[offset + i] += volume * fade * decay * Math.sin(2 * Math.PI * hz * s);
    }
  }
  const source = new AudioBufferSourceNode(context, { buffer, loop: name !== 'message' });
  source.connect(context.destination);
  source.start();
  return () => void context.close();
}
