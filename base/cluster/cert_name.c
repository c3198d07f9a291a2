/* Parses the names in the certificates of a cluster's CA. */
#include "base/cluster/role.h"
#include "base/cluster/cert_name.h"

#include <stdio.h>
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

/* Like take_label(), for a worker's roles. Each set of roles has only one valid spelling. */
static const char *take_roles(unsigned *roles, const char *text)
{
	char label[CERT_NAME_MAX], spelling[ROLES_TEXT_MAX];

	text = take_label(label, text);
	for (*roles = 1; text && *roles <= WORKER_ROLES; ++*roles)
		if (!(*roles & ~WORKER_ROLES) &&
		    !strcmp(label, roles_format(spelling, *roles, '-')))
			return text;
	return NULL;
}

bool cert_name_format(char out[CERT_NAME_MAX + 1], const struct cert_name *name)
{
	char roles[ROLES_TEXT_MAX];

	return snprintf(out, CERT_NAME_MAX + 1, "%s-%s.%s%s%s.quipu", kind_names[name->kind],
			name->label, roles_format(roles, name->roles, '-'), name->roles ? "." : "",
			name->cluster) <= CERT_NAME_MAX;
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
		out->roles = 0;
		text = take_label(out->label, text + n + 1);
		if (text && out->kind == CERT_WORKER)
			text = take_roles(&out->roles, text);
		if (text)
			text = take_label(out->cluster, text);
		return text && strcmp(text, "quipu") == 0;
	}
	return false;
}
