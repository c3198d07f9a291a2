/* Opens the source and the files that the command line names, and reports failures. */
#include "tools/quipu-audit/tool.h"

#include <stdarg.h>
#include <stdio.h>

int tool_report(int status, const char *fmt, ...)
{
	char line[2 * ERR_MSG_MAX];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(line, sizeof line, fmt, ap);
	va_end(ap);
	fprintf(stderr, "quipu-audit: %s\n", line);
	return status;
}
