/* Writes time series charts as SVG. Dimensions are in SVG user units. */
#include "tests/harness/server/plot.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>

#define WIDTH 960
#define LEFT 80
#define RIGHT 150 /* margin for the legend */
#define TOP 40
#define PANEL_HEIGHT 170
#define GAP 62 /* between panels, for the title and axis labels */
#define TICKS 5

static const char *const colors[PLOT_LINES_MAX] = {
	"#1f77b4", "#d62728", "#2ca02c", "#ff7f0e", "#9467bd",
	"#8c564b", "#e377c2", "#7f7f7f", "#17becf",
};

/* Returns a tick spacing of 1, 2 or 5 times a power of ten that covers `max` in about TICKS
 * steps. */
static double tick_step(double max)
{
	double raw = max / TICKS, p = pow(10, floor(log10(raw))), m = raw / p;

	return p * (m <= 1 ? 1 : m <= 2 ? 2 : m <= 5 ? 5 : 10);
}

static double panel_max(const struct plot_panel *p, size_t n)
{
	double max = 0;
	unsigned k;
	size_t i;

	for (k = 0; k < p->n_lines; k++)
		for (i = 0; i < n; i++)
			if (p->values[k][i] > max)
				max = p->values[k][i];
	return max > 0 ? max : 1;
}

static void put_text(FILE *f, double x, double y, const char *anchor, const char *text)
{
	fprintf(f, "<text x=\"%.1f\" y=\"%.1f\" text-anchor=\"%s\">%s</text>\n", x, y, anchor,
		text);
}

static void put_line(FILE *f, double x1, double y1, double x2, double y2)
{
	fprintf(f,
		"<line x1=\"%.1f\" y1=\"%.1f\" x2=\"%.1f\" y2=\"%.1f\" "
		"stroke=\"#ddd\"/>\n",
		x1, y1, x2, y2);
}

static void put_panel(FILE *f, const struct plot_panel *p, const double *minutes, size_t n,
		      double top)
{
	double duration = minutes[n - 1];
	double width = WIDTH - LEFT - RIGHT, step, y_max, at;
	char text[40];
	unsigned k;
	size_t i;

	duration = duration > 0 ? duration : 1;
	step = tick_step(panel_max(p, n));
	y_max = ceil(panel_max(p, n) / step) * step;
	for (i = 0; (at = (double)i * step) <= y_max * 1.0001; i++) {
		double y = top + PANEL_HEIGHT * (1 - at / y_max);

		put_line(f, LEFT, y, LEFT + width, y);
		snprintf(text, sizeof text, "%g", at);
		put_text(f, LEFT - 6, y + 4, "end", text);
	}
	step = tick_step(duration);
	for (i = 0; (at = (double)i * step) <= duration * 1.0001; i++) {
		double x = LEFT + width * at / duration;

		put_line(f, x, top, x, top + PANEL_HEIGHT);
		snprintf(text, sizeof text, "%g", at);
		put_text(f, x, top + PANEL_HEIGHT + 15, "middle", text);
	}
	put_text(f, LEFT + width, top + PANEL_HEIGHT + 30, "end", "minutes");
	put_text(f, LEFT - 60, top - 9, "start", p->unit);
	fprintf(f, "<text x=\"%d\" y=\"%.1f\" font-weight=\"bold\">%s</text>\n", LEFT, top - 9,
		p->title);
	for (k = 0; k < p->n_lines; k++) {
		double y = top + 12 + 17 * k;

		fprintf(f,
			"<polyline fill=\"none\" stroke=\"%s\" stroke-width=\"1.5\" "
			"points=\"",
			colors[k]);
		for (i = 0; i < n; i++)
			fprintf(f, "%.1f,%.1f ", LEFT + width * minutes[i] / duration,
				top + PANEL_HEIGHT * (1 - p->values[k][i] / y_max));
		fputs("\"/>\n", f);
		fprintf(f,
			"<rect x=\"%.1f\" y=\"%.1f\" width=\"14\" height=\"4\" "
			"fill=\"%s\"/>\n",
			LEFT + width + 12, y - 6, colors[k]);
		put_text(f, LEFT + width + 32, y, "start", p->names[k]);
	}
}

int plot_write(const char *path, const char *title, const double *minutes, size_t n,
	       const struct plot_panel *panels, unsigned n_panels, struct err *e)
{
	double height = TOP + n_panels * (PANEL_HEIGHT + GAP) + 20;
	unsigned i;
	FILE *f;

	if (n < 2)
		return err_set(e, ERR_INVALID, "cannot plot %s: at least two samples are required",
			       path);
	f = fopen(path, "we");
	if (!f)
		return err_errno(e, errno, "cannot create %s", path);
	fprintf(f,
		"<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 %d %.0f\" "
		"font-family=\"sans-serif\" font-size=\"12\">\n"
		"<rect width=\"100%%\" height=\"100%%\" fill=\"#fff\"/>\n",
		WIDTH, height);
	fprintf(f, "<text x=\"%d\" y=\"22\" font-size=\"15\">%s</text>\n", LEFT, title);
	for (i = 0; i < n_panels; i++)
		put_panel(f, &panels[i], minutes, n, TOP + 30 + i * (PANEL_HEIGHT + GAP));
	fputs("</svg>\n", f);
	if (fclose(f))
		return err_errno(e, errno, "cannot write %s", path);
	return 0;
}
