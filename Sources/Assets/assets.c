// The chat page, the console, the OpenAPI document and the JavaScript client. To serve another file, add it here.
//
// This is C because `#embed` takes no time to compile. As SwiftPM resources, the same files took 42 s.

#include "assets.h"

#pragma clang diagnostic ignored "-Wc23-extensions"

typedef const unsigned char text[];

static const struct roost_asset assets[] = {
    {"/chat.css", (text){
        #embed "chat/chat.css" suffix(, 0)
    }},
    {"/chat", (text){
        #embed "chat/chat.html" suffix(, 0)
    }},
    {"/chat.js", (text){
        #embed "chat/chat.js" suffix(, 0)
    }},
    {"/people.js", (text){
        #embed "chat/people.js" suffix(, 0)
    }},
    {"/console/audit.js", (text){
        #embed "console/audit.js" suffix(, 0)
    }},
    {"/console/backup.js", (text){
        #embed "console/backup.js" suffix(, 0)
    }},
    {"/console/catalogue.js", (text){
        #embed "console/catalogue.js" suffix(, 0)
    }},
    {"/console/chart.js", (text){
        #embed "console/chart.js" suffix(, 0)
    }},
    {"/console/cluster.js", (text){
        #embed "console/cluster.js" suffix(, 0)
    }},
    {"/console/connections.js", (text){
        #embed "console/connections.js" suffix(, 0)
    }},
    {"/console/console.css", (text){
        #embed "console/console.css" suffix(, 0)
    }},
    {"/console", (text){
        #embed "console/console.html" suffix(, 0)
    }},
    {"/console/console.js", (text){
        #embed "console/console.js" suffix(, 0)
    }},
    {"/console/elements.js", (text){
        #embed "console/elements.js" suffix(, 0)
    }},
    {"/console/figures.js", (text){
        #embed "console/figures.js" suffix(, 0)
    }},
    {"/console/focus.js", (text){
        #embed "console/focus.js" suffix(, 0)
    }},
    {"/console/format.js", (text){
        #embed "console/format.js" suffix(, 0)
    }},
    {"/console/groups.js", (text){
        #embed "console/groups.js" suffix(, 0)
    }},
    {"/console/history.js", (text){
        #embed "console/history.js" suffix(, 0)
    }},
    {"/console/hour.js", (text){
        #embed "console/hour.js" suffix(, 0)
    }},
    {"/console/json.js", (text){
        #embed "console/json.js" suffix(, 0)
    }},
    {"/console/live.js", (text){
        #embed "console/live.js" suffix(, 0)
    }},
    {"/console/messages.js", (text){
        #embed "console/messages.js" suffix(, 0)
    }},
    {"/console/node.js", (text){
        #embed "console/node.js" suffix(, 0)
    }},
    {"/console/overview.js", (text){
        #embed "console/overview.js" suffix(, 0)
    }},
    {"/console/problems.js", (text){
        #embed "console/problems.js" suffix(, 0)
    }},
    {"/console/publish.js", (text){
        #embed "console/publish.js" suffix(, 0)
    }},
    {"/console/result.js", (text){
        #embed "console/result.js" suffix(, 0)
    }},
    {"/console/rows.js", (text){
        #embed "console/rows.js" suffix(, 0)
    }},
    {"/console/schedules.js", (text){
        #embed "console/schedules.js" suffix(, 0)
    }},
    {"/console/settings.js", (text){
        #embed "console/settings.js" suffix(, 0)
    }},
    {"/console/sql.js", (text){
        #embed "console/sql.js" suffix(, 0)
    }},
    {"/console/topic.js", (text){
        #embed "console/topic.js" suffix(, 0)
    }},
    {"/console/topics.js", (text){
        #embed "console/topics.js" suffix(, 0)
    }},
    {"/console/trace.js", (text){
        #embed "console/trace.js" suffix(, 0)
    }},
    {"/console/users.js", (text){
        #embed "console/users.js" suffix(, 0)
    }},
    {"/openapi.json", (text){
        #embed "openapi.json" suffix(, 0)
    }},
    {"/roost.js", (text){
        #embed "../Clients/JavaScript/roost.js" suffix(, 0)
    }},
    {"/roost/addresses.js", (text){
        #embed "../Clients/JavaScript/roost/addresses.js" suffix(, 0)
    }},
    {"/roost/error.js", (text){
        #embed "../Clients/JavaScript/roost/error.js" suffix(, 0)
    }},
    {"/roost/limits.js", (text){
        #embed "../Clients/JavaScript/roost/limits.js" suffix(, 0)
    }},
    {"/roost/machine.js", (text){
        #embed "../Clients/JavaScript/roost/machine.js" suffix(, 0)
    }},
    {"/roost/outbox.js", (text){
        #embed "../Clients/JavaScript/roost/outbox.js" suffix(, 0)
    }},
    {"/roost/presence.js", (text){
        #embed "../Clients/JavaScript/roost/presence.js" suffix(, 0)
    }},
    {"/roost/subscriber.js", (text){
        #embed "../Clients/JavaScript/roost/subscriber.js" suffix(, 0)
    }},
    {"/roost/subscriptions.js", (text){
        #embed "../Clients/JavaScript/roost/subscriptions.js" suffix(, 0)
    }},
};

const struct roost_asset *roost_asset_at(unsigned long index) {
    return index < sizeof assets / sizeof *assets ? &assets[index] : 0;
}
