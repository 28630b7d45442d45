"""People who log in to the console through oauth2-proxy and an OpenID provider."""
