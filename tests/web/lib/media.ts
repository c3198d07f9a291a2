// Sample files for the tests of attachments, made from the packages of the group "media-tests".
import type { Page } from '@playwright/test';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';

export const EARTH = '/usr/share/xplanet/images/earth.jpg';
export const PORTRAIT = '/usr/share/matplotlib/mpl-data/sample_data/grace_hopper.jpg';
export const SOUND = '/usr/share/sounds/freedesktop/stereo/alarm-clock-elapsed.oga';
/** Appears in the metadata of each sample that has any. */
export const SECRET = 'SecretCamera';
/** Too large to be downloaded automatically, unless it is a photo or audio. */
export const LARGE = 4_200_000;

const python = (script: string, ...args: string[]) =>
  execFileSync(
    '/usr/bin/python3',
    ['-c', `import sys\nfrom PIL import Image\n${script}`, ...args],
    {
      encoding: 'utf8',
    },
  );

export function makeSamples(dir: string) {
  fs.mkdirSync(dir, { recursive: true });
  const at = (name: string) => path.join(dir, name);
  python(
    `
earth, portrait, out, secret = Image.open(sys.argv[1]), Image.open(sys.argv[2]), *sys.argv[3:]
exif = Image.Exif()
exif.update({0x110: secret, 0x112: 6, 0x8825: {1: 'N', 2: (48.0, 51.0, 30.0)}})
earth.resize((1600, 3200)).save(out + '/rotated.jpg', exif=exif)
frames = [portrait.resize((128, 150)).rotate(a) for a in (0, 10, 20)]
for name, metadata in (('moving.gif', {'comment': secret}), ('moving.webp', {'exif': exif})):
    frames[0].save(out + '/' + name, save_all=True, append_images=frames[1:], loop=0, **metadata)
earth.resize((1200, 12000)).save(out + '/long.jpg')
Image.new('1', (12000, 12000)).save(out + '/bomb.png')`,
    ...[EARTH, PORTRAIT, dir, SECRET],
  );
  const ffmpeg = `-v error -f lavfi -i testsrc2=s=320x180:r=10:d=8 -f lavfi -i sine=d=8 -g 10
    -preset ultrafast -pix_fmt yuv420p -metadata location=+48.8583+002.2944/
    -metadata creation_time=2021-03-04T05:06:07Z -metadata title=${SECRET}
    -metadata:s:v title=${SECRET} -metadata:s:v handler_name=${SECRET} -y`;
  execFileSync('ffmpeg', [...ffmpeg.split(/\s+/), at('clip.mov')]);
  return at;
}

/** Returns the size, the number of frames and the number of EXIF entries of an image. */
export const inspectImage = (file: string): number[] =>
  JSON.parse(
    python(
      `i = Image.open(sys.argv[1]); print([*i.size, getattr(i, 'n_frames', 1), len(i.getexif())])`,
      file,
    ),
  );

export function probe(file: string) {
  const args = ['-v', 'error', '-of', 'json', '-show_format', '-show_streams', file];
  return JSON.parse(execFileSync('ffprobe', args, { encoding: 'utf8' }));
}

/** Lists files in the origin private file system, by default those of attachments. */
export function storedFiles(page: Page, pattern = /\/attachments\//) {
  return page.evaluate(async (pattern) => {
    async function list(directory: any): Promise<string[]> {
      const found = [];
      for await (const entry of directory.values())
        if (entry.kind === 'directory') found.push(...(await list(entry)));
        else if (pattern.test(`/${directory.name}/${entry.name}`)) found.push(entry.name);
      return found;
    }
    return list(await navigator.storage.getDirectory());
  }, pattern);
}
