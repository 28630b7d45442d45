"""Limits, pipes and decoding. ``tests/cli/test_saved_files.py`` tests each kind of file."""

import os

import pytest

from anchor.conventions.files import KEEP_BYTES, decode, encode_like, read_bytes, read_text

WIDE = ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"]


@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-8", *WIDE])
def test_the_undocumented_detection_of_json_knows_every_unicode_encoding(encoding, mark):
    assert decode(f"{mark}# é €\r\n".encode(encoding)) == "# é €\r\n"


@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_changed_text_is_encoded_as_its_file_was(encoding, mark):
    assert encode_like("b é", f"{mark}a é".encode(encoding)) == f"{mark}b é".encode(encoding)


def test_bytes_of_another_encoding_can_be_kept():
    assert encode_like(decode(b"# \xfc", KEEP_BYTES), b"# \xfc") == b"# \xfc"


@pytest.mark.parametrize(
    "content", [b"a\r\n\n\xfc", b"\xef\xbb\xbf\n\n\xfc", "a\n\nb".encode("utf-16")[:-1]]
)
def test_an_error_names_the_file_the_line_and_the_remedy(tmp_path, content):
    (tmp_path / "f").write_bytes(content)
    with pytest.raises(OSError, match=r"line 3 is not valid UTF-.*; save the file as UTF-8: .*/f"):
        read_text(tmp_path / "f")


def test_a_file_may_have_exactly_its_limit(tmp_path):
    (tmp_path / "f").write_bytes(b"abc")
    assert read_bytes(tmp_path / "f", 3) == b"abc"
    with pytest.raises(OSError, match="more than"):
        read_bytes(tmp_path / "f", 2)


def test_a_pipe_is_read():
    read_end, write_end = os.pipe()
    os.write(write_end, "token\r\n".encode("utf-16"))
    os.close(write_end)
    with os.fdopen(read_end):
        assert read_text(f"/dev/fd/{read_end}") == "token\r\n"


def test_an_endless_input_is_refused():
    with pytest.raises(OSError, match="more than 1 MiB"):
        read_bytes("/dev/zero", 1 << 20)
