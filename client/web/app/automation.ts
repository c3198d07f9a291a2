// A second entry point, which the browser tests import into a running page. The app never loads it.
// It grants nothing: a script that can import it already has the storage of this origin.
import './trusted-types';

export { engine, onEvent, useRuntime } from './engine/client';
export { navigate, openConversation } from './state/navigation';
export { usePreferences } from './preferences';
