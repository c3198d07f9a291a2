// Provides the module "virtual:about", with the version and the licences of the third-party code
// that the app contains.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Plugin } from 'vite';

const ID = 'virtual:about';
const WEB = fileURLToPath(new URL('..', import.meta.url));
const REPOSITORY = `${WEB}/../..`;
const ENGINE_LIBRARIES = ['bearssl', 'jansson', 'libsodium', 'sqlite3', 'utf8proc', 'zlib'];

const read = (path: string) => readFileSync(path, 'utf8').trim();

function readLicenses(directory: string): string {
  const names = readdirSync(directory).filter((name) => /^(licen[cs]e|copying|notice)/i.test(name));
  return names.map((name) => read(`${directory}/${name}`)).join('\n\n');
}

function listLicenses() {
  const lock: Record<string, { dev?: boolean; devOptional?: boolean; license?: string }> =
    JSON.parse(read(`${WEB}/package-lock.json`)).packages;
  const packages = Object.entries(lock)
    .filter(
      ([path, { dev, devOptional }]) => path && !dev && !devOptional && !path.includes('@types/'),
    )
    .filter(([path]) => existsSync(`${WEB}/${path}`))
    .map(([path, { license }]) => [
      path.split('node_modules/').at(-1),
      readLicenses(`${WEB}/${path}`) || license,
    ]);
  return [
    ...ENGINE_LIBRARIES.map((name) => [name, readLicenses(`${REPOSITORY}/build/deps/src/${name}`)]),
    [
      'xxHash',
      /\/\*([^]*?)\*\//
        .exec(read('/usr/include/xxhash.h'))![1]
        .replace(/^ \* ?/gm, '')
        .trim(),
    ],
    ['libphonenumber', read('/usr/share/common-licenses/Apache-2.0')],
    ['wasi-libc', read('/usr/share/doc/wasi-libc/copyright')],
    ...packages,
  ].sort(([a], [b]) => a!.replace('@', '').localeCompare(b!.replace('@', '')));
}

export function about(): Plugin {
  return {
    name: 'about',
    resolveId: (id) => (id === ID ? `\0${ID}` : null),
    load(id) {
      if (id !== `\0${ID}`) return null;
      const version = /QUIPU_VERSION "(.*)"/.exec(read(`${REPOSITORY}/base/version.h`))![1];
      return `export default ${JSON.stringify({ version, licenses: listLicenses() })};`;
    },
  };
}
