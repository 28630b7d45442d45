"""The file with the service's credentials for S3."""

from __future__ import annotations

from anchor.cli.serve.aws_file import updated, variables_in


def test_only_aws_variables_are_stored_and_special_characters_survive():
    variables = {"AWS_SECRET_ACCESS_KEY": 'a"b\\c$d`e#f'}
    text = updated("", variables | {"HOME": "/root"})
    assert variables_in(text) == variables
    assert updated(text, variables) == updated(text, {}) == text


def test_new_key_replaces_the_old_token_and_keeps_other_lines():
    text = "# ours\nAWS_REGION='eu-west-1'\nAWS_ACCESS_KEY_ID=old\nAWS_SESSION_TOKEN=old\n"
    expected = "# ours\nAWS_REGION='eu-west-1'\nAWS_ACCESS_KEY_ID=\"new\"\n"
    assert updated(text, {"AWS_ACCESS_KEY_ID": "new", "AWS_REGION": "eu-west-1"}) == expected
