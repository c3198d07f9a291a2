// Tests `make web-dev`. It runs in a copy of the sources, because the test edits one of them.
import fs from 'node:fs';
import path from 'node:path';
import { expect, ROOT, test } from './lib';

function copySources(root: string): string {
  const web = path.join(root, 'client/web');
  const filter = (file: string) => path.basename(file) !== 'node_modules';
  for (const name of ['client/web', 'build/wasm/quipu.wasm'])
    fs.cpSync(path.join(ROOT, name), path.join(root, name), { recursive: true, filter });
  for (const name of ['base', 'tools', 'build/deps'])
    fs.symlinkSync(path.join(ROOT, name), path.join(root, name));
  // With a link for each package, Vite's cache stays in the copy.
  const modules = path.join(ROOT, 'client/web/node_modules');
  fs.mkdirSync(path.join(web, 'node_modules'));
  for (const name of fs.readdirSync(modules).filter((name) => !name.startsWith('.vite')))
    fs.symlinkSync(path.join(modules, name), path.join(web, 'node_modules', name));
  return web;
}

test('saving a file reloads the page, which keeps its account', async ({ startServer, page }) => {
  const server = await startServer();
  const web = copySources(server.dir);
  const vite = server.spawn(path.join(web, 'node_modules/.bin/vite'), [web], {
    QUIPU_GATEWAY_LISTEN: new URL(server.url).host,
    NO_COLOR: '1',
  });
  await page.goto((await vite.waitFor(/http:\S+/))[0]);
  const call = (method: string, params = {}) =>
    page.evaluate<any>(
      `import('/app/automation.ts').then((app) => app.engine.${method}(${JSON.stringify(params)}))`,
    );
  const number = server.newNumber();
  await call('registerStart', { number });
  await call('registerFinish', { code: await server.smsCode(number), name: 'Alice' });
  const { account } = await call('getStatus');

  fs.appendFileSync(path.join(web, 'app/App.tsx'), "document.body.dataset.saved = 'yes';\n");
  await expect(page.locator('body')).toHaveAttribute('data-saved', 'yes');
  await expect.poll(() => call('getStatus')).toMatchObject({ account, state: 'online' });
});
