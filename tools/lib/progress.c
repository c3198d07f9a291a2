/* A terminal progress bar and a rate limiter for blocking file copies. */
#include "tools/lib/progress.h"
#include "base/clock.h"
#include "tools/lib/display.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#define REDRAW_INTERVAL_US 200000
#define BAR_WIDTH 30
#define BAR_WIDTH_MIN 10

void progress_begin(struct progress *p, const char *label, uint64_t total, bool quiet)
{
	uint64_t rate = p->rate;

	memset(p, 0, sizeof *p);
	p->rate = rate;
	p->label = label;
	p->total = total;
	p->quiet = quiet || !isatty(STDERR_FILENO);
	p->started_us = clock_us(&clock_real);
}

static size_t terminal_columns(void)
{
	struct winsize size;

	return ioctl(STDERR_FILENO, TIOCGWINSZ, &size) || !size.ws_col ? 80 : size.ws_col;
}

/* A line that wraps cannot be redrawn. To fit, the bar shrinks first, and then the label. */
static void draw_bar(struct progress *p, uint64_t now)
{
	double s = (double)(now - p->started_us) / 1e6 + 1e-6, rate = (double)p->done / s;
	uint64_t total = p->total > p->done ? p->total : p->done;
	uint64_t left = rate > 1 ? (uint64_t)((double)(total - p->done) / rate) : 0;
	double fraction = total ? (double)p->done / (double)total : 1;
	size_t label_len = strlen(p->label), columns = terminal_columns(), used, room, width, i;
	double scale = p->unit ? 1 : 1 << 20;
	int decimals = p->unit ? 0 : 1;
	char bar[BAR_WIDTH + 1], figures[128];

	snprintf(figures, sizeof figures,
		 "%3.0f %%  %.*f of %.*f %s  %.*f%s/s  %" PRIu64 ":%02" PRIu64 " left",
		 fraction * 100, decimals, (double)p->done / scale, decimals, (double)total / scale,
		 p->unit ? p->unit : "MiB", decimals, rate / scale, p->unit ? "" : " MiB",
		 left / 60, left % 60);
	used = strlen(figures) + strlen(" []  ") + BAR_WIDTH_MIN;
	room = columns > used ? columns - used : 0;
	label_len = display_prefix(p->label, label_len, room);
	width = BAR_WIDTH_MIN + room - display_width(p->label, label_len);
	for (i = 0; i < width && i < BAR_WIDTH; i++)
		bar[i] = '.';
	bar[i] = 0;
	memset(bar, '#', (size_t)(fraction * (double)i));
	fprintf(stderr, "\r%.*s [%s] %s\033[K", (int)label_len, p->label, bar, figures);
	fflush(stderr);
	p->shown = true;
	p->shown_us = now;
}

void progress_add(struct progress *p, uint64_t bytes, bool throttle)
{
	uint64_t now = clock_us(&clock_real), due;

	p->done += bytes;
	if (throttle && p->rate) {
		p->limited += bytes;
		due = p->started_us + (uint64_t)((double)p->limited / (double)p->rate * 1e6);
		if (due > now) {
			struct timespec t = { (time_t)((due - now) / 1000000),
					      (long)((due - now) % 1000000 * 1000) };

			nanosleep(&t, NULL);
			now = clock_us(&clock_real);
		} else if (now - due > 1000000) {
			/* Limit the unused allowance to one second of data. */
			p->limited = (uint64_t)((double)(now - 1000000 - p->started_us) / 1e6 *
						(double)p->rate);
		}
	}
	if (!p->quiet && now - p->shown_us >= REDRAW_INTERVAL_US)
		draw_bar(p, now);
}

void progress_end(struct progress *p)
{
	if (!p->shown)
		return;
	draw_bar(p, clock_us(&clock_real));
	fputc('\n', stderr);
}
