/* Converts between roles and their names. */
#include "base/cluster/role.h"

#include <string.h>

static const char *const names[] = { "log", "gateway", "push", "media" };

unsigned role_parse(const char *name, size_t len)
{
	for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
		if (strlen(names[i]) == len && !memcmp(names[i], name, len))
			return 1u << i;
	return 0;
}

unsigned roles_parse(const char *list)
{
	unsigned roles = 0;

	while (*(list += strspn(list, ", "))) {
		size_t len = strcspn(list, ", ");
		unsigned role = role_parse(list, len);

		if (!role)
			return 0;
		roles |= role;
		list += len;
	}
	return roles;
}

const char *roles_format(char out[ROLES_TEXT_MAX], unsigned roles, char separator)
{
	char *end = out;

	for (unsigned i = 0; i < sizeof names / sizeof *names; i++) {
		if (!(roles >> i & 1))
			continue;
		if (end != out)
			*end++ = separator;
		memcpy(end, names[i], strlen(names[i]));
		end += strlen(names[i]);
	}
	*end = 0;
	return out;
}
