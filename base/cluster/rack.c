/* Validates the names of racks. */
#include "base/cluster/rack.h"

static bool is_rack_char(char c)
{
	return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
	       c == '.' || c == '_' || c == '-';
}

bool rack_name_valid(const char *p, size_t n)
{
	size_t i;

	if (n > RACK_NAME_MAX)
		return false;
	for (i = 0; i < n; i++)
		if (!is_rack_char(p[i]))
			return false;
	return true;
}
