/* Films begin black: frames from a tenth, three tenths and a half of the time are looked
 * at, and the first one that has something to see is taken, else the best of them.  Only
 * key frames are decoded.  What cannot be sought in gives its first frame. */
#include "tools/quipu-video/frame.h"

#include <libavutil/display.h>
#include <libavutil/imgutils.h>
#include <libavutil/opt.h>
#include <libswscale/swscale.h>
#include <math.h>
#include <stdlib.h>

#define PACKETS_MAX 5000 /* read for one frame */
#define ENOUGH 12	 /* mean distance from the mean, of 255: no black, no fog */

struct look {
	AVFormatContext *f;
	AVStream *film;
	AVCodecContext *decoder;
	unsigned turns;		/* of 90 degrees, clockwise, until it is upright */
	unsigned width, height; /* of the poster, before it is turned */
	AVFrame *best;
	unsigned contrast;
};

/* ---- what the film is ------------------------------------------------------------------ */

/* A cover is a picture, not a film. */
static AVStream *film_of(AVFormatContext *f)
{
	unsigned i;

	for (i = 0; i < f->nb_streams; i++)
		if (f->streams[i]->codecpar->codec_type == AVMEDIA_TYPE_VIDEO &&
		    !(f->streams[i]->disposition & AV_DISPOSITION_ATTACHED_PIC))
			return f->streams[i];
	return NULL;
}

static unsigned turns_of(const AVStream *st)
{
	const int32_t *matrix = NULL;
	double degrees;

#if CLIP_SIDE_IN_CODECPAR
	const AVPacketSideData *side = av_packet_side_data_get(st->codecpar->coded_side_data,
							       st->codecpar->nb_coded_side_data,
							       AV_PKT_DATA_DISPLAYMATRIX);

	if (side && side->size >= 9 * sizeof *matrix)
		matrix = (const int32_t *)side->data;
#else
	size_t n;
	const uint8_t *side = av_stream_get_side_data(st, AV_PKT_DATA_DISPLAYMATRIX, &n);

	if (side && n >= 9 * sizeof *matrix)
		matrix = (const int32_t *)side;
#endif
	degrees = matrix ? av_display_rotation_get(matrix) : 0; /* counter-clockwise */
	return isfinite(degrees) ? (unsigned)(lround(-degrees / 90) + 4) % 4 : 0;
}

/* With pixels that are not square, the width changes. */
static int measure(struct look *l, struct poster *out, struct err *e)
{
	const AVCodecParameters *p = l->film->codecpar;
	AVRational sar = av_guess_sample_aspect_ratio(l->f, l->film, NULL);
	uint64_t w = p->width > 0 ? (uint64_t)p->width : 0;
	uint64_t h = p->height > 0 ? (uint64_t)p->height : 0, longer;

	if (w && sar.num > 0 && sar.den > 0 && sar.num / sar.den < 20 && sar.den / sar.num < 20)
		w = (w * (unsigned)sar.num + (unsigned)sar.den / 2) / (unsigned)sar.den;
	if (!w || !h || w > INT32_MAX || h > INT32_MAX)
		return err_set(e, ERR_FORMAT, "it does not say how large it is");
	l->turns = turns_of(l->film);
	out->width = (uint32_t)(l->turns % 2 ? h : w);
	out->height = (uint32_t)(l->turns % 2 ? w : h);
	if (w * h > CLIP_PIXELS_MAX)
		return err_set(e, ERR_TOO_LARGE, "%d x %d pixels, over %d", p->width, p->height,
			       CLIP_PIXELS_MAX);
	longer = w > h ? w : h;
	if (longer > FRAME_EDGE) {
		w = w * FRAME_EDGE / longer;
		h = h * FRAME_EDGE / longer;
	}
	l->width = w ? (unsigned)w : 1;
	l->height = h ? (unsigned)h : 1;
	return 0;
}

/* ---- frames ------------------------------------------------------------------------------ */

static int open_decoder(struct look *l, struct err *e)
{
	const AVCodecParameters *p = l->film->codecpar;
	const AVCodec *codec = avcodec_find_decoder(p->codec_id);
	AVDictionary *options = NULL;
	int rv;

	l->decoder = avcodec_alloc_context3(codec);
	if (!codec || !l->decoder)
		return err_set(e, ERR_INVALID, "nobody here knows its codec, %s",
			       avcodec_get_name(p->codec_id));
	rv = avcodec_parameters_to_context(l->decoder, p);
	l->decoder->thread_count = 1;
	l->decoder->skip_frame = AVDISCARD_NONKEY;
	l->decoder->max_pixels = CLIP_PIXELS_MAX;
	l->decoder->pkt_timebase = l->film->time_base;
	av_dict_set(&options, "codec_whitelist", l->f->codec_whitelist, 0);
	if (rv >= 0)
		rv = avcodec_open2(l->decoder, codec, &options);
	av_dict_free(&options);
	return rv < 0 ? input_broken(avcodec_get_name(p->codec_id), rv, e) : 0;
}

/* The next key frame from where the file stands; 0, or what ffmpeg says. */
static int next_frame(struct look *l, AVFrame *frame)
{
	AVPacket *packet = av_packet_alloc();
	unsigned n = 0;
	int rv = AVERROR(EAGAIN);

	while (rv == AVERROR(EAGAIN) && n++ < PACKETS_MAX) {
		rv = av_read_frame(l->f, packet);
		if (rv < 0) /* the end: what the decoder still has */
			avcodec_send_packet(l->decoder, NULL);
		else if (packet->stream_index == l->film->index)
			avcodec_send_packet(l->decoder, packet); /* broken: the next one */
		av_packet_unref(packet);
		rv = avcodec_receive_frame(l->decoder, frame);
	}
	av_packet_free(&packet);
	return rv;
}

/* Of the colours that it was made with, to those of pictures. */
static AVFrame *small_rgb(const struct look *l, const AVFrame *in)
{
	AVFrame *out = av_frame_alloc();
	struct SwsContext *s = sws_getContext(in->width, in->height, in->format, (int)l->width,
					      (int)l->height, AV_PIX_FMT_RGB24, SWS_AREA, NULL,
					      NULL, NULL);
	const int *coefficients = sws_getCoefficients(
		in->colorspace == AVCOL_SPC_UNSPECIFIED && in->height >= 720 ? SWS_CS_ITU709 :
									       in->colorspace);

	out->format = AV_PIX_FMT_RGB24;
	out->width = (int)l->width;
	out->height = (int)l->height;
	if (!s || av_frame_get_buffer(out, 0) < 0) {
		av_frame_free(&out);
	} else {
		sws_setColorspaceDetails(s, coefficients, in->color_range == AVCOL_RANGE_JPEG,
					 sws_getCoefficients(SWS_CS_DEFAULT), 1, 0, 1 << 16,
					 1 << 16);
		sws_scale(s, (const uint8_t *const *)in->data, in->linesize, 0, in->height,
			  out->data, out->linesize);
	}
	sws_freeContext(s);
	return out;
}

/* The mean distance of greens from their mean: 0 where there is nothing to see. */
static unsigned contrast_of(const AVFrame *rgb)
{
	uint64_t sum = 0, apart = 0, n = (uint64_t)rgb->width * (uint64_t)rgb->height;
	int x, y, mean, pass;

	for (pass = 0, mean = 0; pass < 2; pass++, mean = (int)(sum / n))
		for (y = 0; y < rgb->height; y++)
			for (x = 0; x < rgb->width; x++) {
				int g = rgb->data[0][y * rgb->linesize[0] + 3 * x + 1];

				if (pass)
					apart += (uint64_t)abs(g - mean);
				else
					sum += (uint64_t)g;
			}
	return (unsigned)(apart / n);
}

/* Keeps it if it shows more than what there was. */
static void weigh(struct look *l, const AVFrame *frame)
{
	AVFrame *rgb = small_rgb(l, frame);
	unsigned contrast = rgb ? contrast_of(rgb) : 0;

	if (rgb && (!l->best || contrast > l->contrast)) {
		av_frame_free(&l->best);
		l->best = rgb;
		l->contrast = contrast;
	} else {
		av_frame_free(&rgb);
	}
}

static int choose(struct look *l, struct err *e)
{
	static const int tenths[] = { 1, 3, 5 };
	AVFrame *frame = av_frame_alloc();
	int64_t start = l->f->start_time == AV_NOPTS_VALUE ? 0 : l->f->start_time;
	bool seeks = l->f->pb->seekable && l->f->duration > 0;
	size_t i;
	int rv = 0;

	for (i = 0; seeks && i < 3 && l->contrast < ENOUGH; i++) {
		int64_t at = start + l->f->duration / 10 * tenths[i];

		if (avformat_seek_file(l->f, -1, INT64_MIN, at, INT64_MAX, 0) < 0)
			break;
		avcodec_flush_buffers(l->decoder);
		rv = next_frame(l, frame);
		if (rv >= 0)
			weigh(l, frame);
		av_frame_unref(frame);
	}
	if (!l->best) { /* from the start, then */
		if (i)
			av_seek_frame(l->f, -1, start, AVSEEK_FLAG_BACKWARD);
		avcodec_flush_buffers(l->decoder);
		rv = next_frame(l, frame);
		if (rv >= 0)
			weigh(l, frame);
	}
	av_frame_free(&frame);
	if (l->best)
		return 0;
	return rv == AVERROR_EOF || rv == AVERROR(EAGAIN) ?
		       err_set(e, ERR_FORMAT, "there is no whole frame in it") :
		       input_broken("no frame", rv, e);
}

/* ---- the picture ------------------------------------------------------------------- */

static AVFrame *upright(const AVFrame *in, unsigned turns)
{
	AVFrame *out = av_frame_alloc();
	int x, y, w = in->width, h = in->height;

	out->format = in->format;
	out->width = turns % 2 ? h : w;
	out->height = turns % 2 ? w : h;
	if (av_frame_get_buffer(out, 0) < 0) {
		av_frame_free(&out);
		return NULL;
	}
	for (y = 0; y < h; y++)
		for (x = 0; x < w; x++) {
			const int to[4][2] = { { x, y },
					       { h - 1 - y, x },
					       { w - 1 - x, h - 1 - y },
					       { y, w - 1 - x } };

			memcpy(out->data[0] + to[turns][1] * out->linesize[0] + 3 * to[turns][0],
			       in->data[0] + y * in->linesize[0] + 3 * x, 3);
		}
	return out;
}

static int encode(const AVFrame *frame, struct poster *out, struct err *e)
{
	const AVCodec *png = avcodec_find_encoder(AV_CODEC_ID_PNG);
	AVCodecContext *encoder = png ? avcodec_alloc_context3(png) : NULL;
	AVPacket *packet = av_packet_alloc();
	int rv;

	if (!encoder || !frame)
		return err_set(e, ERR_UNAVAILABLE, "no PNG can be made here");
	encoder->width = frame->width;
	encoder->height = frame->height;
	encoder->pix_fmt = frame->format;
	encoder->time_base = (AVRational){ 1, 1 };
	encoder->thread_count = 1;
	encoder->compression_level = 1; /* it is read once */
	rv = avcodec_open2(encoder, png, NULL);
	if (rv >= 0)
		rv = avcodec_send_frame(encoder, frame);
	if (rv >= 0)
		rv = avcodec_receive_packet(encoder, packet);
	if (rv < 0)
		return input_broken("png", rv, e);
	out->png = packet->data;
	out->len = (size_t)packet->size;
	return 0;
}

void frame_find(struct input *in, struct poster *out)
{
	struct look l = { .f = in->f, .film = film_of(in->f) };
	int64_t ms = in->f->duration / 1000; /* negative where it is unknown */
	int rv;

	*out = (struct poster){ .duration_ms = ms <= 0 ? 0 : ms < UINT32_MAX ? (uint32_t)ms : 0 };
	if (!l.film) {
		err_set(&out->why, ERR_INVALID, "there is no film in it");
		return;
	}
	rv = measure(&l, out, &out->why);
	if (!rv)
		rv = open_decoder(&l, &out->why);
	if (!rv)
		rv = choose(&l, &out->why);
	if (!rv)
		encode(upright(l.best, l.turns), out, &out->why);
}
