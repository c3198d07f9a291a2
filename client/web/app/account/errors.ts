// Rewords the engine's errors for the registration and linking screens.
import { EngineError } from '../engine/api';
import { hasTranslation, t } from '../i18n';

export const errorCode = (error: unknown) => error instanceof EngineError && error.problem.code;
export const errorName = (error: unknown) => error instanceof EngineError && error.problem.name;

/**
 * Returns a rejection handler that rewords an error for one step. For example, "not-found" means
 * that registration is disabled when a code is requested, and that it expired when it is submitted.
 */
export const explainFor = (step: string) => (error: unknown) => {
  const causes = error instanceof EngineError ? [error.problem.name, error.problem.code] : [];
  const key = causes.map((cause) => `account.error.${step}.${cause}`).find(hasTranslation);
  throw key ? new Error(t(key)) : error;
};
