"""Tests that photo and video metadata is never sent by accident, that uploads survive handovers,
full disks and rejected tokens, and that phone numbers are normalized."""

import os
import resource
import signal
import struct
import subprocess

import pytest

from support.api.phones import Phone, code_reader
from support.client.files import files_of, make_file, same, stored_files
from support.client.users import Users
from support.images import (LOCATION, assert_upright, decode_image, encode_image, exif, frames,
                            quadrant_image)
from support.server import Node, own_address
from support.testenv import BUILD, WAIT_S

needs_media_tools = pytest.mark.skipif(BUILD.name == "tsan", reason="not built with TSan")
XMP = b"<x:xmpmeta>" + LOCATION + b"</x:xmpmeta>"
HINT = "--original to send it unchanged"


@pytest.fixture
def users(node, work_dir):
    return Users(node, work_dir / "users")


def tool(*args):
    subprocess.run([str(a) for a in args], check=True, capture_output=True, timeout=WAIT_S)


def recording(path, source="testsrc=d=0.2:s=64x48"):
    tool("ffmpeg", "-f", "lavfi", "-i", source, "-metadata", f"title={LOCATION.decode()}", path)
    return path.read_bytes()


def transfer(users, work_dir, files):
    """Sends {name: bytes} from Alice to Bob, and returns what he downloads in the same order."""
    for name, data in files.items():
        (work_dir / name).write_bytes(data)
    users.run("alice", "send", *[a for name in files for a in ("--file", work_dir / name)], "bob")
    out_dir = work_dir / "output"
    paths = users.run("bob", "--output", out_dir, "get", *files_of(users, "bob")).stdout
    assert len(paths.splitlines()) == len(files)
    return [(out_dir / path).read_bytes() for path in paths.splitlines()]


@needs_media_tools
def test_metadata_is_removed_whatever_the_file_is_called(users, work_dir):
    tags = exif()
    tags[0x0112] = 6    # the viewer must rotate the image clockwise
    sideways = quadrant_image().rotate(90, expand=True)
    photos = {f"{kind}.txt": encode_image(sideways, kind, exif=tags.tobytes(), quality=95)
              for kind in ("JPEG", "PNG", "WEBP")}
    photos["TIFF.pdf"] = encode_image(quadrant_image(), "TIFF", exif=exif().tobytes())
    video = recording(work_dir / "clip.mp4")
    photos["motion.mp4"] = photos["JPEG.txt"] + video
    (work_dir / "in.jpg").write_bytes(encode_image(quadrant_image(), "JPEG", quality=95,
                                                   exif=exif().tobytes()))
    for kind, options in (("heic", []), ("avif", ["-A"])):
        tool("heif-enc", *options, "-q", 90, "-o", work_dir / f"out.{kind}", work_dir / "in.jpg")
        photos[f"{kind}.zip"] = (work_dir / f"out.{kind}").read_bytes()
    videos = {"video.jpg": video, "video.doc": recording(work_dir / "clip.mkv"),
              "video.ogg": recording(work_dir / "clip.ogv")}
    files = photos | videos
    assert [name for name, data in files.items() if LOCATION not in data] == []
    for name, data in zip(files, transfer(users, work_dir, files)):
        assert LOCATION not in data, name
        if name in photos:
            assert_upright(decode_image(data))


@needs_media_tools
def test_animations_keep_their_frames_and_lose_their_comments(users, work_dir):
    first, *others = frames(5)
    options = {"save_all": True, "append_images": others, "duration": 70, "loop": 0}
    gif = encode_image(first, "GIF", comment=LOCATION, **options)
    files = {"a.gif": gif[:-1] + b"!\xff\x0bXMP DataXMP" + bytes([len(XMP)]) + XMP + b"\0;",
             "a.webp": encode_image(first, "WEBP", xmp=XMP, exif=exif().tobytes(), **options)}
    assert all(XMP in data for data in files.values())
    for data in transfer(users, work_dir, files):
        assert LOCATION not in data and decode_image(data).n_frames == 5


@needs_media_tools
def test_audio_and_text_that_resemble_video_are_sent_unchanged(users, work_dir):
    files = {"song.m4a": recording(work_dir / "a.m4a", "sine=d=0.2"),
             "memo.m4a": recording(work_dir / "b.mp4", "sine=d=0.2"),
             "memo.mka": recording(work_dir / "c.mka", "sine=d=0.2"),
             "a.txt": b"The free lunch\n", "b.txt": b"BMW\n", "c.txt": b"G" * 1000,
             "d.html": b"<p><svg></svg>"}
    assert transfer(users, work_dir, files) == list(files.values())


@needs_media_tools
def test_video_whose_codec_and_container_differ_in_aspect_ratio_is_sent(users, work_dir):
    video = recording(work_dir / "a.3gp", "testsrc=d=0.2:s=176x144")
    assert LOCATION not in transfer(users, work_dir, {"clip.3gp": video})[0]


@needs_media_tools
def test_formats_that_cannot_be_stripped_are_not_sent(users, work_dir):
    def tiff(tag, value):
        return encode_image(quadrant_image(), "TIFF", tiffinfo={tag: value})

    def ftyp(brand):
        return struct.pack(">I4s4sI4s", 20, b"ftyp", brand, 0, brand)

    jpeg = encode_image(quadrant_image(), "JPEG", exif=exif().tobytes())
    files = {"dng": tiff(50706, b"\1\4\0\0"), "nef": tiff(254, 1), "cr3": ftyp(b"crx ") + jpeg,
             "cr2": b"II*\0\x10\0\0\0CR\2\0" + jpeg, "raf": b"FUJIFILMCCD-RAW " + jpeg,
             "orf": b"IIRO" + jpeg, "rw2": b"IIU\0" + jpeg, "heif": ftyp(b"mif1") + jpeg,
             "jxl": b"\0\0\0\x0cJXL \r\n\x87\n" + jpeg, "cut": jpeg[:300],
             "damaged.jpg": b"\0" + jpeg[1:], "avi": recording(work_dir / "clip.avi"),
             "ts": recording(work_dir / "clip.ts"), "mts": recording(work_dir / "clip.m2ts")}
    for name, data in files.items():
        path = work_dir / (name if "." in name else f"{name}.txt")
        path.write_bytes(data)
        assert HINT in users.run("alice", "send", "--file", path, "bob", want=1).stderr, name
    assert files_of(users, "bob") == {}


def test_a_pipe_is_sent_unless_it_delivers_a_photo(users, work_dir):
    fifo = work_dir / "fifo"
    os.mkfifo(fifo)
    jpeg = encode_image(quadrant_image(), "JPEG", exif=exif().tobytes())
    for data, options, status in ((jpeg, [], 1), (jpeg, ["--original"], 0), (b"x" * 200000, [], 0)):
        alice = users.start("alice", "--json", "send", *options, "--file", fifo, "bob")
        with fifo.open("wb", buffering=0) as pipe:
            pipe.write(data[:1])
            pipe.write(data[1:])
        alice.end(want=status)
    assert [size for _, size, _ in files_of(users, "bob").values()] == [len(jpeg), 200000]


def test_an_upload_survives_a_handover(fresh_node, work_dir):
    """The repeated command takes the device over and joins the upload. Both see it complete."""
    users = Users(fresh_node, work_dir / "users")
    path = make_file(work_dir / "a.bin", 1 << 20)
    senders = []
    fresh_node.process.process.send_signal(signal.SIGSTOP)
    try:
        for _ in range(2):
            senders.append(users.start("alice", "--json", "send", "--file", path, "bob"))
            senders[-1].wait_event(event="staged")
    finally:
        fresh_node.process.process.send_signal(signal.SIGCONT)
    for sender in senders:
        sender.end()
    (message,) = users.json("bob", "--sync", "get")
    users.run("bob", "--output", work_dir / "output", "get", message["attachments"][0]["id"])
    assert same(path, work_dir / "output" / path.name)
    assert len(stored_files(users, "alice")) == 1


def test_a_full_disk_fails_the_send_and_leaves_nothing_behind(users, work_dir):
    def limit_file_size():
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (2 << 20, 2 << 20))

    path = make_file(work_dir / "a.bin", 3 << 20)
    command = ("alice", "send", "--id", "one", "--ttl", "1h", "--file", path, "bob")
    result = subprocess.run(users.args(*command), preexec_fn=limit_file_size, text=True,
                            stdin=subprocess.DEVNULL, capture_output=True, timeout=WAIT_S)
    assert result.returncode == 1 and "cannot attach a.bin" in result.stderr, result.stderr
    assert stored_files(users, "alice") == []
    users.run(*command)
    users.run(*command)
    (message,) = users.json("bob", "--sync", "get")
    assert message["expiresMs"]


@pytest.fixture
def sms_node(work_dir):
    """A node that accepts registrations, and keeps its address across restarts."""
    node = Node(work_dir / "data", ["registration.provider=log"],
                args=["--listen", f"{own_address()}:19101"]).start()
    yield node
    node.kill()


def test_transfers_renew_a_rejected_token(sms_node, work_dir):
    def replace_token_key():
        sms_node.kill()
        (sms_node.data / "token.key").unlink()
        sms_node.start()

    users = Users(sms_node, work_dir / "users", names=())
    users.register("alice", "+4915100000001")
    users.register("bob", "+4915100000002")
    path = make_file(work_dir / "a.bin", 100000)
    replace_token_key()
    users.run("alice", "send", "--file", path, users.account("bob"))
    (number,) = files_of(users, "bob")
    replace_token_key()
    users.run("bob", "--output", work_dir / "output", "get", number)
    assert same(path, work_dir / "output" / path.name)


def test_all_spellings_of_a_number_are_the_same_account(sms_node, work_dir):
    users = Users(sms_node, work_dir / "users", names=("alice",))
    codes = code_reader(sms_node)
    phone = Phone("+49 (0)171 3920001", lambda _: codes("+491713920001"))
    phone.register(sms_node.address)
    found = users.json("alice", "find", "+491713920001", "+49 0171 3920001",
                       "\u202atel:+49\u00a0171\u2011392\u20110001\u202c", "+٤٩١٧١٣٩٢٠٠٠١")
    assert [event["account"] for event in found] == [phone.account] * 4
