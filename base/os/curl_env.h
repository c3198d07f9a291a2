/* Applies the environment's proxy and CA variables to libcurl transfers, so that all programs
 * interpret them in the same way. docs/operations/platforms.md describes the variables. */
#ifndef QUIPU_BASE_OS_CURL_ENV_H
#define QUIPU_BASE_OS_CURL_ENV_H

#include <curl/curl.h>

#define URL_HOST_MAX 256 /* bytes, including the NUL */

/* Copies the host of `url` as libcurl parses it; an IPv6 address has brackets. Returns false if
 * the URL is invalid. */
bool url_host(char host[URL_HOST_MAX], const char *url);

/* Returns true if a list in the syntax of no_proxy contains `host`. Entries are separated by commas
 * or spaces. Each is "*", an IP address, a CIDR range, or a domain, which includes its subdomains.
 * Names are not resolved. */
bool host_list_contains(const char *list, const char *host);

/* Returns the proxy for `url`, or NULL for a direct connection. The result points into the
 * environment. Loopback hosts never use a proxy. */
const char *proxy_for_url(const char *url);

/* Sets the URL of a transfer and its proxy. `proxy` is NULL or a result of proxy_for_url(). */
void transfer_set_url(CURL *easy, const char *url, const char *proxy);

/* Applies CURL_CA_BUNDLE, SSL_CERT_FILE and SSL_CERT_DIR to servers and to HTTPS proxies. Returns
 * the CA file that the environment names, or NULL. */
const char *transfer_set_default_trust(CURL *easy);

#endif
