package tenure;

import java.util.regex.Pattern;

/** Replaces each response that shows a server to be too old with the same final error. */
final class ServerVersion {
    private static final Pattern PLAN = Pattern.compile("/v1/jobs/[^/]+/plan");
    /** Every server has these, and a call begins with one. So their 404 shows a wrong path in the URL. */
    private static final Pattern FIRST_ROUTES = Pattern.compile("/v1/(sessions|acquire|locks/[^/]+(/acquire)?)");

    private static final Response TOO_OLD = Response.parse(501, """
            type=urn:tenure:not_supported
            status=501
            code=not_supported
            detail=the server is too old for this client (upgrade the servers first)
            """);

    private ServerVersion() {}

    /** Takes only responses of Tenure. A session that is dropped here has no locks, and expires. */
    static Response check(Request request, Response response) {
        if (!response.isSuccess()) {
            boolean isWrongPath = response.status() == 404
                    && FIRST_ROUTES.matcher(request.path()).matches();
            return isWrongPath ? response : checkError(response);
        }
        boolean lacksField = (request.path().equals("/v1/sessions") && !response.has("cursor"))
                || (PLAN.matcher(request.path()).matches() && !response.has("hold"));
        return lacksField ? TOO_OLD : response;
    }

    /** The client chooses all routes and fields itself, and none of its routes reports a missing object with 404. */
    static Response checkError(Response error) {
        boolean isUnknownRoute = error.status() == 404 || error.status() == 405;
        boolean isUnknownField = error.status() == 400 && error.text("reason").equals("unknown");
        return isUnknownRoute || isUnknownField ? TOO_OLD : error;
    }
}
