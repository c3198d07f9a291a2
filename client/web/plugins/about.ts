// Provides the module "virtual:about", with the version and the licences of the third-party code
// that the app contains. The same list goes to build/web-components.json, for tools/deploy/notices.
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Plugin } from 'vite';

const ID = 'virtual:about';
const WEB = fileURLToPath(new URL('..', import.meta.url));
const REPOSITORY = `${WEB}/../..`;

/** `license` is an SPDX expression, and `origin` a package URL type. */
type Component = { name: string; version: string; license: string; origin: string; text: string };

const read = (path: string) => readFileSync(path, 'utf8').trim();
const findVersion = (path: string, pattern: RegExp) => pattern.exec(read(path))![1];
const debianVersion = (name: string) =>
  execFileSync('dpkg-query', ['-W', '-f', '${Version}', name], { encoding: 'utf8' });

function readLicenses(directory: string): string {
  const names = readdirSync(directory).filter((name) => /^(licen[cs]e|copying|notice)/i.test(name));
  return names.map((name) => read(`${directory}/${name}`)).join('\n\n');
}

function engineComponents(): Component[] {
  const sources = `${REPOSITORY}/build/deps/src`;
  const component = (name: string, license: string, version: string, text?: string) => ({
    name,
    version,
    license,
    origin: 'generic',
    text: text ?? readLicenses(`${sources}/${name}`),
  });
  const unpacked = (name: string, license: string, file: string, version: RegExp) =>
    component(name, license, findVersion(`${sources}/${name}/${file}`, version));
  const autoconf = /^AC_INIT\(.*?\[([\d.]+)\]/m;
  return [
    // The sources of BearSSL do not state their version.
    component('bearssl', 'MIT', findVersion(`${REPOSITORY}/tools/dev/deps`, /\[bearssl\]=(\S+)/)),
    unpacked('jansson', 'MIT', 'configure.ac', autoconf),
    unpacked('libsodium', 'ISC', 'configure.ac', autoconf),
    unpacked('sqlite3', 'blessing', 'VERSION', /(.+)/),
    unpacked('utf8proc', 'MIT AND Unicode-DFS-2015', 'CMakeLists.txt', /utf8proc VERSION (\S+)/),
    unpacked('zlib', 'Zlib', 'zlib.h', /define ZLIB_VERSION "(.*)"/),
    component(
      'xxHash',
      'BSD-2-Clause',
      debianVersion('libxxhash-dev'),
      /\/\*([^]*?)\*\//
        .exec(read('/usr/include/xxhash.h'))![1]
        .replace(/^ \* ?/gm, '')
        .trim(),
    ),
    component(
      'libphonenumber',
      'Apache-2.0',
      findVersion(`${REPOSITORY}/base/proto/phone_metadata.tbl`, /libphonenumber ([\d.]+)/),
      read('/usr/share/common-licenses/Apache-2.0'),
    ),
    component(
      'wasi-libc',
      '(Apache-2.0 OR MIT) AND MIT AND BSD-2-Clause AND CC0-1.0',
      debianVersion('wasi-libc'),
      read('/usr/share/doc/wasi-libc/copyright'),
    ),
  ];
}

function npmComponents(): Component[] {
  type Flags = { dev?: boolean; optional?: boolean; devOptional?: boolean };
  const lock: Record<string, Component & Flags> = JSON.parse(
    read(`${WEB}/package-lock.json`),
  ).packages;
  return Object.entries(lock)
    .filter(([, { dev, optional, devOptional }]) => !dev && !optional && !devOptional)
    .filter(([path]) => path && !path.includes('@types/'))
    .filter(([path]) => existsSync(`${WEB}/${path}`))
    .map(([path, { version, license }]) => ({
      name: path.split('node_modules/').at(-1)!,
      version,
      license,
      origin: 'npm',
      text: readLicenses(`${WEB}/${path}`) || license,
    }));
}

export function about(): Plugin {
  return {
    name: 'about',
    resolveId: (id) => (id === ID ? `\0${ID}` : null),
    load(id) {
      if (id !== `\0${ID}`) return null;
      const version = findVersion(`${REPOSITORY}/base/version.h`, /QUIPU_VERSION "(.*)"/);
      const components = [...engineComponents(), ...npmComponents()].sort((a, b) =>
        a.name.replace('@', '').localeCompare(b.name.replace('@', '')),
      );
      writeFileSync(`${REPOSITORY}/build/web-components.json`, JSON.stringify(components));
      const licenses = components.map(({ name, text }) => [name, text]);
      return `export default ${JSON.stringify({ version, licenses })};`;
    },
  };
}
