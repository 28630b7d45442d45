"""A recognizable secret, and the search for its plain text in files and outputs."""

from base64 import b64encode

MARKER = b"Zq7MarkerOfASecret"
ENCODINGS = MARKER, MARKER.hex().encode(), *(b64encode(MARKER[n : n + 15]) for n in range(3))


def files_in(directory):
    paths = [path for path in directory.rglob("*") if path.is_file()]
    assert paths
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths}


def places_with_marker(contents):
    return {name for name, data in contents.items() if any(each in data for each in ENCODINGS)}
