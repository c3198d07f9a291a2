/* Whom a link lets in, and what it says to others: certificates and clusters,
 * strangers at the port, disks, the version before. */
#include "base/crypto/tls.h"
#include "consensus/transport/peer_impl.h"
#include "tests/unit/consensus/peer_fixture.h"

#include <arpa/inet.h>
#include <errno.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

/* ---- refusals ------------------------------------------------------------- */

/* Node 1 of the setup and a good node 2 never come up; the log says why. */
static void expect_refused(struct setup s1, struct setup s2, const char *why1, const char *why2)
{
	struct node a, b;

	node_open(&b, 2, &s2);
	s1.peer = 2;
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, (!why1 || strstr(log_text, why1)) && (!why2 || strstr(log_text, why2)));
	assert_int_equal(b.ups[1], 0);
	assert_int_equal(a.ups[2], 0);
	pair_close(&a, &b);
}

static void other_ca(void **state)
{
	struct setup s = { .cert = "x1", .ca = "xca" };

	(void)state;
	expect_refused(s, n2_tls,
		       "self-signed certificate in certificate chain"
		       "",
		       NULL);
}

static void other_node_name(void **state)
{
	/* Node 3's certificate used by who listens as node 2 is refused at
	 * home; a peer with it is refused by name. */
	struct setup s1 = { .cert = "n1" }, s2 = n2_tls;
	struct node n;
	struct err e = { 0 };

	(void)state;
	s1.cert = "n3";
	s1.peer = 2;
	s1.peer_port = 1;
	assert_int_equal(node_try(&n, 1, &s1, &e), ERR_TLS);
	assert_non_null(strstr(e.msg, "is for node-3.t.quipu, not for "
				      "node-1.t.quipu"));
	/* Of another cluster, but of the same CA. */
	s1.cert = "o1";
	s1.cluster = "o";
	expect_refused(s1, s2, "is for node-2.t.quipu, not for node-2.o.quipu", NULL);
}

static void other_cluster(void **state)
{
	struct setup s1 = { .cert = "n1", .cluster_byte = 1 };

	(void)state;
	expect_refused(s1, n2_tls,
		       "rejected by the peer: node 1 belongs to "
		       "another cluster",
		       "peer_rejected");
}

static void unknown_node(void **state)
{
	struct setup s1 = { .cert = "n1" }, s2 = n2_tls;

	(void)state;
	s2.peer = 3;
	expect_refused(s1, s2, "node 1 is not one of the peers of node 2", NULL);
}

static void expect_error(struct setup s, int code, const char *what)
{
	struct node n;
	struct err e = { 0 };

	s.peer = 2;
	s.peer_port = 1;
	assert_int_equal(node_try(&n, 1, &s, &e), code);
	if (!strstr(e.msg, what))
		fail_msg("\"%s\" does not tell of \"%s\"", e.msg, what);
}

static void bad_configurations_are_named(void **state)
{
	struct node b;
	char listen[32];

	(void)state;
	node_open(&b, 2, &n2_tls);
	snprintf(listen, sizeof listen, "127.0.0.1:%u", transport_port(b.net));
	expect_error((struct setup){ .cert = "n1", .listen = listen }, ERR_IO,
		     "Address already in use");
	node_close(&b);
	expect_error((struct setup){ .cert = "none" }, ERR_NOT_FOUND, "none.crt: No such file");
	expect_error((struct setup){ .cert = "broken" }, ERR_TLS, "broken.crt: ");
	expect_error((struct setup){ .cert = "mixed" }, ERR_TLS, "mixed.key: key values mismatch");
	expect_error((struct setup){ .cert = "old1" }, ERR_TLS, "expired");
	expect_error((struct setup){ .cert = "x1" }, ERR_TLS, "unable to get local issuer");
	expect_error((struct setup){ .cert = "nosan" }, ERR_TLS, "not one of its dNSNames");
	expect_error((struct setup){ .listen = "0.0.0.0:0" }, ERR_CONFIG, "requires TLS");
	expect_error((struct setup){ .cert = "n1", .listen = "127.0.0.1" }, ERR_CONFIG,
		     "expected host:port");
}

/* ---- strangers at the port ------------------------------------------------- */

static int stranger(uint16_t port)
{
	struct sockaddr_in sa = { .sin_family = AF_INET, .sin_port = htons(port) };
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

	assert_true(fd >= 0);
	sa.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	assert_int_equal(connect(fd, (struct sockaddr *)&sa, sizeof sa), 0);
	return fd;
}

static bool hung_up(int fd)
{
	char b[1024];
	ssize_t n;

	while ((n = recv(fd, b, sizeof b, MSG_DONTWAIT)) > 0)
		;
	return n == 0 || (errno != EAGAIN && errno != EWOULDBLOCK);
}

static void strangers_are_turned_away(void **state)
{
	static const uint8_t huge[] = { 1, 1, 0, 0, 'x' };
	struct buf b = BUF_INIT;
	struct peer_hello h = { .version = PEER_VERSION, .from = 1, .to = 2 };
	struct setup plain = { .peer = 1, .peer_port = 1 };
	uint8_t junk[4096];
	struct node n;
	unsigned round;
	int fd;

	(void)state;
	for (round = 0; round < 6; round++) {
		struct setup s = round == 0 ? n2_tls : plain;

		node_open(&n, 2, &s);
		fd = stranger(transport_port(n.net));
		buf_clear(&b);
		rand_fill(&rand_real, junk, sizeof junk);
		memset(h.cluster_id, 7, 16);
		h.version = PEER_VERSION;
		switch (round) {
		case 0: /* noise where TLS is expected */
			memset(junk, 0xff, 8);
			buf_put(&b, junk, sizeof junk);
			break;
		case 1: /* a first frame longer than a hello */
			buf_put(&b, huge, sizeof huge);
			break;
		case 2: /* no hello */
			buf_u32(&b, 48);
			buf_put(&b, junk, 48);
			b.data[4] = 'X';
			break;
		case 3:
			h.version = PEER_VERSION + 1;
			peer_hello_put(&b, &h);
			break;
		case 4: /* an empty frame is no hello */
			buf_u32(&b, 0);
			break;
		default: /* a good hello, then a frame beyond the limit */
			peer_hello_put(&b, &h);
			peer_welcome_put(&b);
			buf_u32(&b, NET_MESSAGE_MAX + 1);
		}
		assert_int_equal(write(fd, b.data, b.len), (ssize_t)b.len);
		WAIT(&n, NULL, hung_up(fd));
		close(fd);
		assert_int_equal(n.ups[1], round == 5);
		assert_int_equal(n.downs[1], round == 5);
		assert_int_equal(n.messages, 0);
		node_close(&n);
	}
	assert_non_null(strstr(log_text, "version 3"));
	assert_non_null(strstr(log_text, "ERR_TOO_LARGE"));
	buf_release(&b);
}

/* Whoever connects and says nothing holds one of a few places for a while. */
static void silent_strangers_are_few(void **state)
{
	int fds[PEER_ACCEPTING_MAX + 4];
	unsigned i, gone;
	struct node n;

	(void)state;
	node_open(&n, 2, &n2_tls);
	for (i = 0; i < PEER_ACCEPTING_MAX + 4; i++) {
		fds[i] = stranger(transport_port(n.net));
		turn(&n);
	}
	do {
		turn(&n);
		for (i = gone = 0; i < PEER_ACCEPTING_MAX + 4; i++)
			gone += hung_up(fds[i]);
	} while (gone < 4);
	assert_int_equal(gone, 4);
	/* After PEER_HANDSHAKE_MS all are gone. */
	WAIT(&n, NULL, hung_up(fds[0]));
	for (i = 0; i < PEER_ACCEPTING_MAX + 4; i++)
		close(fds[i]);
	node_close(&n);
}

/* ---- disks ----------------------------------------------------------------- */

/* Whoever refuses, the dialer or the dialled: nobody hears anything, both know why,
 * and it is asked again until the answer is another one. */
static void another_disk_is_refused(void **state)
{
	unsigned who;

	(void)state;
	for (who = 1; who <= 2; who++) {
		struct door here = { .verdict = ERR_PERM }, there = { 0 };
		struct setup s2 = n2_tls, s1 = { .cert = "n1", .peer = 2 };
		struct node a, b, *no, *yes;
		struct peer_stats st;
		char why[160];

		s1.door = who == 1 ? &here : &there;
		s2.door = who == 2 ? &here : &there;
		node_open(&b, 2, &s2);
		s1.peer_port = transport_port(b.net);
		node_open(&a, 1, &s1);
		no = who == 1 ? &a : &b;
		yes = who == 1 ? &b : &a;
		WAIT(&a, &b, there.refused >= 3);
		assert_int_equal(a.ups[2] + b.ups[1], 0);
		assert_int_equal(here.refused, 0);
		assert_int_equal(here.disk_id[0], 64 + yes->id);
		assert_int_equal(transport_disk_rejections(yes->net, why), 1);
		assert_non_null(strstr(why, "has an empty disk"));
		assert_int_equal(transport_disk_rejections(no->net, why), 0);
		assert_int_equal(transport_stats(no->net, yes->id, &st), 0);
		assert_true(st.rejected_locally && !st.rejected_by_peer && !st.up);
		assert_int_equal(transport_stats(yes->net, no->id, &st), 0);
		assert_true(st.rejected_by_peer && !st.rejected_locally && !st.up);
		assert_non_null(strstr(log_text, "event=peer_disk_rejected"));
		assert_non_null(strstr(log_text, "event=disk_rejected"));
		/* An operator approves. */
		here.verdict = 0;
		WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
		assert_int_equal(transport_disk_rejections(yes->net, why), 0);
		assert_int_equal(send_counter(&a, 2, 0, 8), 0);
		assert_int_equal(send_counter(&b, 1, 0, 8), 0);
		WAIT(&a, &b, a.messages == 1 && b.messages == 1);
		pair_close(&a, &b);
	}
}

/* A node that is refused for good is not heard by those who would hear it either. */
static void refused_by_one_silent_to_all(void **state)
{
	struct door mute = { .mute = true }, firm = { .verdict = ERR_PERM };
	struct setup s2 = n2_tls, s3 = { .cert = "n3", .peer = 1, .peer_port = 1 };
	struct setup s1 = { .cert = "n1", .peer = 3 };
	struct err e = { 0 };
	struct node a, b, c;
	char at[32];

	(void)state;
	s1.door = &mute;
	s2.door = &firm;
	node_open(&c, 3, &s3);
	s1.peer_port = transport_port(c.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &c, is_up(&a, 3) && is_up(&c, 1));
	assert_true(mute.joined);
	node_open(&b, 2, &s2);
	snprintf(at, sizeof at, "127.0.0.1:%u", transport_port(b.net));
	assert_int_equal(transport_set_peer(a.net, 2, at, &e), 0);
	WAIT(&a, &b, mute.refused && a.downs[3] == 1);
	WAIT(&a, &c, c.downs[1] == 1);
	/* Those that it would dial, and that dial it, still tell it why. */
	mute.verdict = ERR_FAULTY;
	mute.refused = 0;
	WAIT(&a, &b, mute.refused);
	node_close(&a);
	node_close(&b);
	memset(&mute, 0, sizeof mute);
	mute.mute = true;
	mute.verdict = ERR_FAULTY;
	s2.door = &mute;
	s1.door = &firm;
	s1.peer = 2;
	node_open(&b, 2, &s2);
	s1.peer_port = transport_port(b.net);
	node_open(&a, 1, &s1);
	WAIT(&a, &b, mute.refused);
	firm.verdict = 0;
	firm.asked = 0;
	WAIT(&a, &b, firm.asked >= 2);
	assert_int_equal(b.ups[1], 0);
	pair_close(&a, &b);
	node_close(&c);
}

static void founders_must_agree(void **state)
{
	struct setup s1 = { .cert = "n1", .founders = 6 }, s2 = n2_tls;

	(void)state;
	s2.founders = 14;
	expect_refused(s1, s2, "rejected by the peer: node 1 has bootstrap node mask 6",
		       "event=peer_rejected");
}

static bool frame_is_here(int fd, uint8_t *p, size_t n)
{
	return recv(fd, p, n, MSG_PEEK | MSG_DONTWAIT) == (ssize_t)n &&
	       recv(fd, p, n, 0) == (ssize_t)n;
}

/* Node 2 is of the version before, which knows no disks: it says so once. */
static void the_version_before_is_understood(void **state)
{
	struct peer_hello h = { .version = PEER_VERSION_OLD, .from = 1, .to = 2 };
	struct sockaddr_in sa = { .sin_family = AF_INET };
	struct setup plain = { .peer = 2 };
	uint8_t got[PEER_FRAME_HEADER + PEER_HELLO_LEN];
	struct door door = { 0 };
	struct buf b = BUF_INIT;
	socklen_t len = sizeof sa;
	struct node n;
	int at, fd;

	(void)state;
	plain.door = &door;
	/* It dials. */
	plain.peer = 1;
	plain.peer_port = 1;
	node_open(&n, 2, &plain);
	memset(h.cluster_id, 7, 16);
	peer_hello_put(&b, &h);
	fd = stranger(transport_port(n.net));
	assert_int_equal(b.len, PEER_FRAME_HEADER + PEER_HELLO_LEN_1);
	assert_int_equal(write(fd, b.data, b.len), (ssize_t)b.len);
	WAIT(&n, NULL, frame_is_here(fd, got, b.len));
	assert_int_equal(get_u16(got + 8), PEER_VERSION_OLD);
	assert_int_equal(n.ups[1], 1);
	assert_true(door.none);
	close(fd);
	node_close(&n);

	/* It is dialled. */
	at = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	sa.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	assert_int_equal(bind(at, (struct sockaddr *)&sa, sizeof sa), 0);
	assert_int_equal(listen(at, 4), 0);
	assert_int_equal(getsockname(at, (struct sockaddr *)&sa, &len), 0);
	plain.peer = 2;
	plain.peer_port = ntohs(sa.sin_port);
	door.none = false;
	node_open(&n, 1, &plain);
	turn(&n);
	WAIT(&n, NULL, (fd = accept(at, NULL, NULL)) >= 0 || errno != EAGAIN);
	WAIT(&n, NULL, frame_is_here(fd, got, sizeof got));
	assert_int_equal(get_u16(got + 8), PEER_VERSION);
	buf_clear(&b);
	peer_rejection_put(&b, false,
			   "the peer speaks version 2 of the link "
			   "protocol, this node version 1");
	assert_int_equal(write(fd, b.data, b.len), (ssize_t)b.len);
	close(fd);
	WAIT(&n, NULL, (fd = accept(at, NULL, NULL)) >= 0 || errno != EAGAIN);
	assert_true(fd >= 0);
	WAIT(&n, NULL, frame_is_here(fd, got, PEER_FRAME_HEADER + PEER_HELLO_LEN_1));
	assert_int_equal(get_u16(got + 8), PEER_VERSION_OLD);
	buf_clear(&b);
	h.from = 2;
	h.to = 1;
	peer_hello_put(&b, &h);
	assert_int_equal(write(fd, b.data, b.len), (ssize_t)b.len);
	WAIT(&n, NULL, is_up(&n, 2));
	assert_true(door.none);
	/* No welcome: it would be a message. */
	assert_int_equal(send_counter(&n, 2, 5, 8), 0);
	turn(&n);
	WAIT(&n, NULL, frame_is_here(fd, got, 12));
	assert_int_equal(get_u64(got + 4), 5);
	close(fd);
	close(at);
	node_close(&n);
	buf_release(&b);
}

/* ---- certificates that change ------------------------------------------------ */

static int reload(struct node *n, const char *ca, const char *cert, struct err *e)
{
	char paths[3][3 * sizeof dir];
	struct tls_files files = { .ca = paths[0], .cert = paths[1], .key = paths[2] };

	snprintf(paths[0], sizeof paths[0], "%s/%s.crt", dir, ca);
	snprintf(paths[1], sizeof paths[1], "%s/%s.crt", dir, cert);
	snprintf(paths[2], sizeof paths[2], "%s/%s.key", dir, cert);
	return transport_reload(n->net, &files, e);
}

/* Files that are no good change nothing; good ones are what the next handshake goes
 * by, while the link that is there stays. */
static void certificates_are_read_again(void **state)
{
	static const char *const bad[] = { "mixed", "broken", "old1", "nosan",
					   "n2",    "x1",     "none", "server1" };
	struct setup s2 = n2_tls;
	struct err e = { 0 };
	struct node a, b;
	char listen[32];
	int64_t until;
	unsigned i;

	(void)state;
	pair_open(&a, &b, true);
	snprintf(listen, sizeof listen, "127.0.0.1:%u", transport_port(b.net));
	s2.listen = listen;
	until = transport_cert_expires(a.net);
	assert_in_range(until - time(NULL), 9 * 86400, 10 * 86400);
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
		if (!reload(&a, "ca", bad[i], &e))
			fail_msg("%s was taken", bad[i]);
		assert_non_null(strstr(e.msg, bad[i]));
	}
	assert_int_equal(transport_cert_expires(a.net), until);
	/* What was in force still is. */
	node_close(&b);
	WAIT(&a, NULL, a.downs[2] == 1);
	node_open(&b, 2, &s2);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));

	assert_int_equal(reload(&a, "ca", "later1", &e), 0);
	assert_true(transport_cert_expires(a.net) > until);
	assert_int_equal(reload(&a, "xca", "x1", &e), 0);
	assert_int_equal(send_counter(&a, 2, 0, 8), 0);
	WAIT(&a, &b, b.messages == 1);
	assert_int_equal(a.downs[2], 1);
	node_close(&b);
	WAIT(&a, NULL, a.downs[2] == 2);
	node_open(&b, 2, &s2);
	WAIT(&a, &b,
	     strstr(log_text, "event=peer_connect_failed peer=2") &&
		     strstr(log_text, "certificate"));
	assert_int_equal(reload(&a, "ca", "n1", &e), 0);
	WAIT(&a, &b, is_up(&a, 2) && is_up(&b, 1));
	pair_close(&a, &b);
}

static void plain_links_have_nothing_to_read(void **state)
{
	struct err e = { 0 };
	struct node a, b;

	(void)state;
	pair_open(&a, &b, false);
	assert_int_equal(reload(&a, "none", "none", &e), 0);
	assert_int_equal(transport_cert_expires(a.net), 0);
	pair_close(&a, &b);
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(certificates_are_read_again, setup_one),
		cmocka_unit_test_setup(plain_links_have_nothing_to_read, setup_one),
		cmocka_unit_test_setup(other_ca, setup_one),
		cmocka_unit_test_setup(other_node_name, setup_one),
		cmocka_unit_test_setup(other_cluster, setup_one),
		cmocka_unit_test_setup(unknown_node, setup_one),
		cmocka_unit_test_setup(bad_configurations_are_named, setup_one),
		cmocka_unit_test_setup(strangers_are_turned_away, setup_one),
		cmocka_unit_test_setup(silent_strangers_are_few, setup_one),
		cmocka_unit_test_setup(another_disk_is_refused, setup_one),
		cmocka_unit_test_setup(refused_by_one_silent_to_all, setup_one),
		cmocka_unit_test_setup(founders_must_agree, setup_one),
		cmocka_unit_test_setup(the_version_before_is_understood, setup_one),
	};

	return cmocka_run_group_tests(tests, setup_all, teardown_all);
}
