/* Blocking HTTP requests with libcurl's easy interface. */
#include "base/assert.h"
#include "base/os/addr.h"
#include "tools/quipu-bench/generator/http_client.h"

#include <arpa/inet.h>
#include <curl/curl.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define IDLE_TIMEOUT_S 60L
#define BUFFER_BYTES (256L << 10)

struct request_body {
	const char *pattern;
	size_t pattern_len;
	uint64_t sent, len;
};

static size_t read_body(char *to, size_t size, size_t count, void *arg)
{
	struct request_body *b = arg;
	size_t n = size * count, at;

	if (b->sent == b->len)
		return 0;
	at = b->sent % b->pattern_len;
	if (n > b->pattern_len - at)
		n = b->pattern_len - at;
	if (n > b->len - b->sent)
		n = (size_t)(b->len - b->sent);
	memcpy(to, b->pattern + at, n);
	b->sent += n;
	return n;
}

static size_t discard_body(char *p, size_t size, size_t count, void *arg)
{
	struct http_client *client = arg;
	size_t n = size * count, kept = n < sizeof client->body ? n : sizeof client->body - 1;

	if (!client->length) {
		memcpy(client->body, p, kept);
		client->body[kept] = 0;
	}
	client->length += n;
	return n;
}

void http_client_open(struct http_client *client, const char *address)
{
	CURL *c = curl_easy_init();

	AN(c);
	*client = (struct http_client){ .curl = c };
	snprintf(client->host, sizeof client->host, "%s", address);
	curl_easy_setopt(c, CURLOPT_PROXY, "");
	curl_easy_setopt(c, CURLOPT_NOSIGNAL, 1L);
	curl_easy_setopt(c, CURLOPT_LOW_SPEED_LIMIT, 1L);
	curl_easy_setopt(c, CURLOPT_LOW_SPEED_TIME, IDLE_TIMEOUT_S);
	curl_easy_setopt(c, CURLOPT_BUFFERSIZE, BUFFER_BYTES);
	curl_easy_setopt(c, CURLOPT_UPLOAD_BUFFERSIZE, BUFFER_BYTES);
	curl_easy_setopt(c, CURLOPT_READFUNCTION, read_body);
	curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, discard_body);
	curl_easy_setopt(c, CURLOPT_WRITEDATA, client);
}

void http_client_close(struct http_client *client)
{
	curl_easy_cleanup(client->curl);
	client->curl = NULL;
}

static struct curl_slist *split_headers(const char *headers)
{
	struct curl_slist *list = curl_slist_append(NULL, "Expect:");
	const char *end;
	char line[4096];

	for (; (end = strstr(headers, "\r\n")); headers = end + 2) {
		snprintf(line, sizeof line, "%.*s", (int)(end - headers), headers);
		list = curl_slist_append(list, line);
	}
	return list;
}

int http_client_upload(struct http_client *client, const char *method, const char *path,
		       const char *headers, const void *pattern, size_t pattern_len, uint64_t len,
		       struct err *e)
{
	struct request_body body = { pattern, pattern_len, 0, len };
	struct curl_slist *list = split_headers(headers);
	CURL *c = client->curl;
	CURLcode result;
	long status = 0;
	char url[512];

	snprintf(url, sizeof url, "http://%s%s", client->host, path);
	client->length = 0;
	client->body[0] = 0;
	curl_easy_setopt(c, CURLOPT_URL, url);
	curl_easy_setopt(c, CURLOPT_CUSTOMREQUEST, method);
	curl_easy_setopt(c, CURLOPT_HTTPHEADER, list);
	curl_easy_setopt(c, CURLOPT_UPLOAD, (long)(strcmp(method, "GET") != 0));
	curl_easy_setopt(c, CURLOPT_INFILESIZE_LARGE, (curl_off_t)len);
	curl_easy_setopt(c, CURLOPT_READDATA, &body);
	result = curl_easy_perform(c);
	curl_slist_free_all(list);
	curl_easy_getinfo(c, CURLINFO_RESPONSE_CODE, &status);
	if (result)
		return err_set(e, ERR_IO, "%s %s failed: %s", method, url,
			       curl_easy_strerror(result));
	if (status / 100 != 2)
		return err_set(e, ERR_UNAVAILABLE, "%s %s failed with status %ld: %s", method, path,
			       status, client->body);
	return 0;
}

int http_client_request(struct http_client *client, const char *method, const char *path,
			const char *headers, const void *body, size_t len, struct err *e)
{
	return http_client_upload(client, method, path, headers, body, len, len, e);
}

void http_client_get_header(const struct http_client *client, const char *name, char *out,
			    size_t size)
{
	struct curl_header *h;

	snprintf(out, size, "%s",
		 curl_easy_header(client->curl, name, 0, CURLH_HEADER, -1, &h) ? "" : h->value);
}

int tcp_connect(const char *address, int *fd, struct err *e)
{
	struct sockaddr_in to = { .sin_family = AF_INET };
	struct addr a;
	int one = 1, rv;

	*fd = -1;
	if (addr_parse(&a, address, NULL) || inet_pton(AF_INET, a.host, &to.sin_addr) != 1)
		return err_set(e, ERR_CONFIG,
			       "invalid address %s: expected an IPv4 address and a port", address);
	to.sin_port = htons(a.port);
	*fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (*fd >= 0 && connect(*fd, (struct sockaddr *)&to, sizeof to) == 0) {
		setsockopt(*fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
		return 0;
	}
	rv = err_errno(e, errno, "cannot connect to %s", address);
	if (*fd >= 0)
		close(*fd);
	*fd = -1;
	return rv;
}
