// The entry point of the web app.
import './trusted-types';
import './ui/theme.css';
import './ui/ui.css';
import { createRoot } from 'react-dom/client';
import { startAutomaticLock } from './account/automaticLock';
import { startDemo } from './account/demo';
import { App } from './App';
import { receiveShare } from './composer/sharing';
import { startTranslation } from './i18n';
import { startPwa } from './pwa';

void startTranslation().then(() => {
  startDemo();
  receiveShare();
  createRoot(document.getElementById('root')!).render(<App />);
  startPwa();
  startAutomaticLock();
});
