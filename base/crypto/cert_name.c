/* Parses the names in the certificates of a cluster's CA. */
#include "base/crypto/cert_name.h"

#include <string.h>

static const char *const kind_names[] = { "node", "worker", "admin", "viewer" };

const char *cert_kind_name(enum cert_kind kind)
{
	return kind_names[kind];
}

/* Copies a DNS label that ends in a dot. Returns the text after the dot, or NULL. */
static const char *take_label(char out[CERT_NAME_MAX], const char *text)
{
	size_t n = strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-");

	if (n == 0 || text[n] != '.')
		return NULL;
	memcpy(out, text, n);
	out[n] = 0;
	return text + n + 1;
}

bool cert_name_parse(struct cert_name *out, const char *text)
{
	if (strlen(text) > CERT_NAME_MAX)
		return false;
	for (unsigned i = 0; i < sizeof kind_names / sizeof kind_names[0]; i++) {
		size_t n = strlen(kind_names[i]);

		if (strncmp(text, kind_names[i], n) != 0 || text[n] != '-')
			continue;
		out->kind = (enum cert_kind)i;
		text = take_label(out->label, text + n + 1);
		if (text)
			text = take_label(out->cluster, text);
		return text && strcmp(text, "quipu") == 0;
	}
	return false;
}
