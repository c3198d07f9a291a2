// The Content Security Policy requires Trusted Types. The only policy lets the app start workers
// from its own origin; it converts no string to HTML or script. Import this module first.
interface PolicyFactory {
  createPolicy(name: string, rules: { createScriptURL(url: string): string | null }): unknown;
}

(self as { trustedTypes?: PolicyFactory }).trustedTypes?.createPolicy('default', {
  createScriptURL: (url) => (new URL(url, location.href).origin === location.origin ? url : null),
});
