import './ui/theme.css';
import './ui/ui.css';
import { createRoot } from 'react-dom/client';
import { App } from './App';
import { startTranslation } from './i18n';

void startTranslation().then(() => createRoot(document.getElementById('root')!).render(<App />));
