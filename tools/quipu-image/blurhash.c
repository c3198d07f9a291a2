/* A BlurHash encoder, following Algorithm.md in https://github.com/woltapp/blurhash. */
#include "base/assert.h"
#include "tools/quipu-image/blurhash.h"

#include <math.h>

struct color {
	double c[3];
};

static double srgb_to_linear(uint8_t v)
{
	double x = v / 255.0;

	return x <= 0.04045 ? x / 12.92 : pow((x + 0.055) / 1.055, 2.4);
}

static unsigned linear_to_srgb(double x)
{
	x = fmin(fmax(x, 0), 1);
	x = x <= 0.0031308 ? x * 12.92 : 1.055 * pow(x, 1 / 2.4) - 0.055;
	return (unsigned)(x * 255 + 0.5);
}

/* Maps an AC coefficient from [-max, max] to [0, 18] on a square-root scale. */
static unsigned quantize_ac(double v, double max)
{
	double root = copysign(sqrt(fabs(v / max)), v);

	return (unsigned)fmin(fmax(floor(root * 9 + 9.5), 0), 18);
}

static char *put_base83(char *out, unsigned v, unsigned n)
{
	static const char base83[] = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopq"
				     "rstuvwxyz#$%*+,-.:;=?@[]^_{|}~";
	unsigned i;

	for (i = n; i-- > 0; v /= 83)
		out[i] = base83[v % 83];
	return out + n;
}

/* Computes the coefficient of the basis function cos(pi i x / width) * cos(pi j y / height). */
static struct color compute_component(const uint8_t *rgb, unsigned width, unsigned height,
				      const double linear[256], unsigned i, unsigned j)
{
	double norm = (i || j ? 2.0 : 1.0) / ((double)width * height), row, f;
	struct color sum = { { 0 } };
	unsigned x, y, k;

	for (y = 0; y < height; y++) {
		row = cos(M_PI * j * y / height) * norm;
		for (x = 0; x < width; x++, rgb += 3) {
			f = row * cos(M_PI * i * x / width);
			for (k = 0; k < 3; k++)
				sum.c[k] += f * linear[rgb[k]];
		}
	}
	return sum;
}

void blurhash(char out[BLURHASH_MAX], const uint8_t *rgb, unsigned width, unsigned height,
	      unsigned nx, unsigned ny)
{
	struct color components[BLURHASH_SIDE_MAX * BLURHASH_SIDE_MAX];
	unsigned n = 0, i, j, k, quantized_max = 0;
	double linear[256], max = 0;

	AN(width && height && nx && ny && nx <= BLURHASH_SIDE_MAX && ny <= BLURHASH_SIDE_MAX);
	for (i = 0; i < 256; i++)
		linear[i] = srgb_to_linear((uint8_t)i);
	for (j = 0; j < ny; j++)
		for (i = 0; i < nx; i++)
			components[n++] = compute_component(rgb, width, height, linear, i, j);
	for (i = 1; i < n; i++)
		for (k = 0; k < 3; k++)
			max = fmax(max, fabs(components[i].c[k]));
	if (n > 1)
		quantized_max = (unsigned)fmin(fmax(floor(max * 166 - 0.5), 0), 82);
	max = n > 1 ? (quantized_max + 1) / 166.0 : 1;

	out = put_base83(out, nx - 1 + (ny - 1) * 9, 1);
	out = put_base83(out, quantized_max, 1);
	out = put_base83(out,
			 linear_to_srgb(components[0].c[0]) << 16 |
				 linear_to_srgb(components[0].c[1]) << 8 |
				 linear_to_srgb(components[0].c[2]),
			 4);
	for (i = 1; i < n; i++)
		out = put_base83(out,
				 quantize_ac(components[i].c[0], max) * 361 +
					 quantize_ac(components[i].c[1], max) * 19 +
					 quantize_ac(components[i].c[2], max),
				 2);
	*out = 0;
}
