/* Fuzzes the validation of HTTP request headers. The input stands for a parsed header,
 * with "METHOD TARGET VERSION" on the first line and "NAME:VALUE" on the others.
 * Accepted headers must satisfy an independent copy of the rules against request smuggling. */
#include "base/assert.h"
#include "gateway/http/header_check.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct counts {
	unsigned host, length, encoding, fields;
};

/* Returns the first occurrence of `ch`, or `end` if there is none. */
static const char *find_char(const char *p, const char *end, char ch)
{
	const char *at = p < end ? memchr(p, ch, (size_t)(end - p)) : NULL;

	return at ? at : end;
}

static char *copy_string(const char *p, const char *end)
{
	char *s = malloc((size_t)(end - p) + 1);

	AN(s);
	memcpy(s, p, (size_t)(end - p));
	s[end - p] = 0;
	return s;
}

static void count_field(struct counts *n, const char *name, size_t len)
{
	n->fields++;
	n->host += len == 4 && !strncasecmp(name, "host", 4);
	n->length += len == 14 && !strncasecmp(name, "content-length", 14);
	n->encoding += len == 17 && !strncasecmp(name, "transfer-encoding", 17);
}

static void check_target(const char *p, size_t n)
{
	size_t i;

	AN(n > 0 && n <= HTTP_TARGET_MAX && p[0] == '/');
	for (i = 0; i < n; i++)
		AN(p[i] > ' ' && p[i] < 0x7f && p[i] != '#' && p[i] != '\\');
	AN(!memmem(p, n, "%2f", 3) && !memmem(p, n, "%2F", 3));
	AN(!memmem(p, n, "%00", 3) && !memmem(p, n, "%0a", 3));
	n = (size_t)(find_char(p, p + n, '?') - p);
	AN(!memmem(p, n, "/../", 4) && !memmem(p, n, "/./", 3));
	AN(!memmem(p, n, "/%2e%2e/", 8) && !memmem(p, n, "/.%2E/", 6));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const char *p = (const char *)data, *end = p + size, *line, *a, *b;
	char *method, *version, *target;
	struct counts n = { 0, 0, 0, 0 };
	struct header_check h;
	const char *reason;

	if (size == 0)
		return 0;
	line = find_char(p, end, '\n');
	a = find_char(p, line, ' ');
	b = a < line ? find_char(a + 1, line, ' ') : line;
	method = copy_string(p, a);
	target = copy_string(a < line ? a + 1 : a, b);
	version = copy_string(b < line ? b + 1 : b, line);
	header_check_begin(&h, method, version, target, (size_t)(b - (a < line ? a + 1 : a)));
	while (line < end) {
		p = line + 1;
		line = find_char(p, end, '\n');
		a = find_char(p, line, ':');
		header_check_field(&h, p, (size_t)(a - p), a < line ? a + 1 : a,
				   (size_t)(line - (a < line ? a + 1 : a)));
		count_field(&n, p, (size_t)(a - p));
	}
	reason = header_check_end(&h);
	if (!reason) {
		AN(n.fields <= HTTP_FIELDS_MAX && n.host <= 1);
		AN(n.length + n.encoding <= 1);
		AN(n.host == 1 || !strcmp(version, "HTTP/1.0"));
		check_target(target, strlen(target));
	} else {
		AN(reason[0]);
	}
	free(method);
	free(version);
	free(target);
	return 0;
}
