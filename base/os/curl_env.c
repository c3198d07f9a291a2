/* Selects proxies and CA certificates from environment variables.
 *
 * libcurl reads the proxy variables itself, but it ignores HTTP_PROXY, sends loopback requests to
 * the proxy, and does not report its choice, which the address checks in fetch.c depend on. */
#include "base/os/curl_env.h"
#include "base/alloc.h"
#include "base/ipaddr.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* Returns the first of two variables that is not empty, or NULL. `second` may be NULL. */
static const char *get_variable(const char *first, const char *second)
{
	const char *value = getenv(first);

	if ((!value || !*value) && second)
		value = getenv(second);
	return value && *value ? value : NULL;
}

bool url_host(char host[URL_HOST_MAX], const char *url)
{
	CURLU *parsed = curl_url();
	char *part = NULL;
	bool valid = parsed && !curl_url_set(parsed, CURLUPART_URL, url, CURLU_GUESS_SCHEME) &&
		     !curl_url_get(parsed, CURLUPART_HOST, &part, 0) &&
		     snprintf(host, URL_HOST_MAX, "%s", part) < URL_HOST_MAX;

	curl_free(part);
	curl_url_cleanup(parsed);
	return valid;
}

static size_t length_without_root(const char *name)
{
	size_t n = strlen(name);

	return n - (n && name[n - 1] == '.');
}

static bool is_in_domain(const char *host, const char *domain)
{
	size_t host_len = length_without_root(host), n;

	domain += strspn(domain, "*.");
	n = length_without_root(domain);
	return n && n <= host_len && !strncasecmp(host + host_len - n, domain, n) &&
	       (n == host_len || host[host_len - n - 1] == '.');
}

static bool entry_contains(const char *entry, const char *host)
{
	struct cidr_list ranges;
	struct in6_addr address;
	struct err ignored;

	if (!strcmp(entry, "*") || !strcasecmp(entry, host))
		return true;
	if (!ipaddr_parse(&address, host, strlen(host)))
		return is_in_domain(host, entry);
	return !cidr_list_parse(&ranges, entry, &ignored) && cidr_list_contains(&ranges, &address);
}

bool host_list_contains(const char *list, const char *host)
{
	char entry[URL_HOST_MAX];
	size_t n;

	for (; *(list += strspn(list, ", ")); list += n) {
		n = strcspn(list, ", ");
		snprintf(entry, sizeof entry, "%.*s", (int)n, list);
		if (n < sizeof entry && entry_contains(entry, host))
			return true;
	}
	return false;
}

const char *proxy_for_url(const char *url)
{
	const char *direct = get_variable("no_proxy", "NO_PROXY");
	const char *proxy = strncasecmp(url, "https:", 6) ?
				    get_variable("http_proxy", "HTTP_PROXY") :
				    get_variable("https_proxy", "HTTPS_PROXY");
	char host[URL_HOST_MAX];

	if (!proxy)
		proxy = get_variable("all_proxy", "ALL_PROXY");
	if (!proxy || !url_host(host, url) ||
	    host_list_contains("localhost 127.0.0.0/8 ::1 0.0.0.0 ::", host) ||
	    (direct && host_list_contains(direct, host)))
		return NULL;
	return proxy;
}

/* libcurl quotes an invalid proxy URL in its errors, so the credentials are passed separately. It
 * decodes percent escapes in them either way. */
static void set_proxy(CURL *easy, const char *proxy)
{
	const char *at = strrchr(proxy, '@');
	size_t scheme_len = strcspn(proxy, ":@");
	char *address, *credentials = NULL;

	scheme_len = strncmp(proxy + scheme_len, "://", 3) ? 0 : scheme_len + 3;
	if (at) {
		const char *user = proxy + scheme_len;

		credentials = xasprintf("%.*s", (int)(at - user), user);
		address = scheme_len ? xasprintf("%.*s%s", (int)scheme_len, proxy, at + 1) :
				       xasprintf("http://%s", at + 1);
	} else {
		address = xstrdup(proxy);
	}
	curl_easy_setopt(easy, CURLOPT_PROXY, address);
	curl_easy_setopt(easy, CURLOPT_PROXYUSERPWD, credentials);
	free(address);
	free(credentials);
}

void transfer_set_url(CURL *easy, const char *url, const char *proxy)
{
	curl_easy_setopt(easy, CURLOPT_URL, url);
	/* With empty strings, libcurl does not consult the environment. */
	set_proxy(easy, proxy ? proxy : "");
	curl_easy_setopt(easy, CURLOPT_NOPROXY, "");
}

const char *transfer_set_default_trust(CURL *easy)
{
	const char *file = get_variable("CURL_CA_BUNDLE", "SSL_CERT_FILE");
	const char *dir = get_variable("SSL_CERT_DIR", NULL);

	if (file) {
		curl_easy_setopt(easy, CURLOPT_CAINFO, file);
		curl_easy_setopt(easy, CURLOPT_PROXY_CAINFO, file);
	}
	if (dir) {
		curl_easy_setopt(easy, CURLOPT_CAPATH, dir);
		curl_easy_setopt(easy, CURLOPT_PROXY_CAPATH, dir);
	}
	return file;
}
